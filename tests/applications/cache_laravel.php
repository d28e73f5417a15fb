<?php
// The row of Laravel's cache in `spread_libraries`, with Debian's packages of its components.

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';
require 'Predis/autoload.php';

// What config/database.php and config/cache.php make of these two variables.
$environment = parse_ini_string("REDIS_PREFIX=app_\nCACHE_PREFIX=cache");
$redis = new Illuminate\Redis\RedisManager(null, 'predis', [
    'options' => ['prefix' => $environment['REDIS_PREFIX']],
    'default' => ['host' => '127.0.0.1', 'port' => getenv('SERVER_PORT')],
    'cache' => ['host' => '127.0.0.1', 'port' => getenv('SERVER_PORT'), 'database' => 1],
]);
$cache = new Illuminate\Cache\RedisStore($redis, $environment['CACHE_PREFIX'], 'cache');
$cache->setLockConnection('default');
// The lock has the cache's prefix, and must not count as evictable.
$cache->lock('report', 3600)->get() or throw new Exception('the lock is taken');

$keys = array_map(fn ($number) => "user$number", range(0, 31));
$values = array_combine($keys, $keys);
$cache->putMany($values, 3600);
$cache->many($keys) === $values or throw new Exception('values are missing');
array_map($cache->forget(...), array_slice($keys, 0, 16));
array_filter($cache->many($keys)) === array_slice($values, 16) or throw new Exception('the wrong keys are left');
