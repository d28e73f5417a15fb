"""Clients of redis-py learn the masters while a node is away, and must still reach all keys once it leads again.

Usage: new_master.py PORT. The stages come on standard input; see failover.py.
"""

import sys

from redis.cluster import RedisCluster

KEYS = {f"key{number}".encode() for number in range(300)}


def connect() -> RedisCluster:
    return RedisCluster(host="127.0.0.1", port=int(sys.argv[1]))


def main() -> None:
    input()
    lister, counter, scanner, flusher = clients = [connect() for _ in range(4)]
    # The lister has a connection to each master, which is more masters than it has retries. The flusher has the same
    # connections, and the other clients stay idle.
    for key in KEYS:
        lister.set(key, "value")
        flusher.get(key)
    assert all(len(client.get_primaries()) == 4 for client in clients)
    print("they know four masters", flush=True)

    input()
    assert sorted(lister.keys(target_nodes=RedisCluster.PRIMARIES)) == sorted(KEYS)
    assert counter.dbsize(target_nodes=RedisCluster.PRIMARIES) == len(KEYS)
    assert set(scanner.scan_iter()) == KEYS
    flusher.flushall()
    # A flush needs no reload of the map.
    assert len(flusher.get_primaries()) == 4
    assert connect().dbsize(target_nodes=RedisCluster.PRIMARIES) == 0
    for key in KEYS:
        lister.set(key, "value")
    lister.flushdb(target_nodes=RedisCluster.RANDOM)
    assert lister.dbsize(target_nodes=RedisCluster.PRIMARIES) == 0
    print("KEYS, DBSIZE, SCAN, FLUSHALL and FLUSHDB cover all keys", flush=True)


if __name__ == "__main__":
    main()
