<?php
// The rows of Symfony's cache in `spread_libraries`, with Debian's packages.

require 'Predis/autoload.php';
require 'Symfony/Component/Cache/autoload.php';

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

function store($cache, array $keys, ?string $tag = null, int $bytes = 10): void
{
    foreach ($keys as $key) {
        $item = $cache->getItem($key)->set(str_repeat('x', $bytes));
        $cache->saveDeferred($tag ? $item->tag($tag) : $item);
    }
    $cache->commit() or throw new Exception('a write has failed');
}

function present($cache, array $keys): array
{
    return array_keys(array_filter(iterator_to_array($cache->getItems($keys)), fn ($item) => $item->isHit()));
}

function names(string $prefix, int $count): array
{
    return array_map(fn ($number) => "$prefix$number", range(0, $count - 1));
}

$redis = new Predis\Client(['host' => '127.0.0.1', 'port' => getenv('SERVER_PORT')]);
[$old, $new] = [names('old', 16), names('new', 16)];

if ($argv[1] === 'plain') {
    $cache = new RedisAdapter($redis, 'shop');
    store($cache, [...$old, ...$new]);
    present($cache, $old) === $old or throw new Exception('values are missing');
    $cache->deleteItems($old);
} else {
    $cache = new RedisTagAwareAdapter($redis, 'shop');
    store($cache, $old, 'old');
    store($cache, $new, 'new');
    // The pages are read all the time while other values pass through a full cache. Their tags' sets are never read.
    $redis->config('SET', 'maxmemory', '256kb');
    $others = [];
    for ($round = 0; $round < 60; $round++) {
        store($cache, $others[] = names("other$round-", 50), bytes: 1000);
        present($cache, [...$old, ...$new]) === [...$old, ...$new] or throw new Exception('a page was evicted');
    }
    $redis->info('Stats')['Stats']['evicted_keys'] > 0 or throw new Exception('nothing was evicted');
    $cache->deleteItems(array_merge(...$others));
    $cache->invalidateTags(['old']) or throw new Exception('the invalidation has failed');
}
present($cache, [...$old, ...$new]) === $new or throw new Exception('the wrong keys are left');
