module go-redis-load

go 1.21

require github.com/redis/go-redis/v9 v9.17.2
