// Twenty goroutines that SET and GET through one go-redis ClusterClient with its default options. Usage: go-redis-load PORT...
//
// Every line on standard input ends a phase, and is answered by a line of JSON about it; the end of the input ends the program.
// Built by `go mod tidy && go build`, for `tests/clients/run --go-redis`.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	clients = 20
	keys    = 50
	pause   = 10 * time.Millisecond
)

type phase struct {
	Requests  int      `json:"requests"`
	LongestMs int64    `json:"longest_ms"`
	Errors    []string `json:"errors"`
}

var (
	lock    sync.Mutex
	current = phase{Errors: []string{}}
)

func note(began time.Time, err error) {
	took := time.Since(began).Milliseconds()
	lock.Lock()
	defer lock.Unlock()
	current.Requests++
	if took > current.LongestMs {
		current.LongestMs = took
	}
	if err != nil {
		current.Errors = append(current.Errors, err.Error())
	}
}

func client(cluster *redis.ClusterClient, number int) {
	ctx, values := context.Background(), map[string]string{}
	anyKey := func() string { return fmt.Sprintf("go:%d:%d", number, rand.Intn(keys)) }
	for {
		key, value, began := anyKey(), fmt.Sprint(rand.Int63()), time.Now()
		err := cluster.Set(ctx, key, value, 0).Err()
		note(began, err)
		values[key] = value
		if err != nil {
			delete(values, key)
		}
		time.Sleep(pause)
		key, began = anyKey(), time.Now()
		if expected, known := values[key]; known {
			found, err := cluster.Get(ctx, key).Result()
			if err == nil && found != expected {
				err = fmt.Errorf("GET %s: %q instead of %q", key, found, expected)
			}
			note(began, err)
		}
		time.Sleep(pause)
	}
}

func main() {
	options := redis.ClusterOptions{}
	for _, port := range os.Args[1:] {
		options.Addrs = append(options.Addrs, "127.0.0.1:"+port)
	}
	cluster := redis.NewClusterClient(&options)
	for number := 0; number < clients; number++ {
		go client(cluster, number)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		lock.Lock()
		ended := current
		current = phase{Errors: []string{}}
		lock.Unlock()
		if err := json.NewEncoder(os.Stdout).Encode(ended); err != nil {
			return
		}
	}
}
