// What this machine's sockets and disk leave for SETs at P=1 that are on two disks before their OK: see `compare.sh --bare`.
//
// Three processes in a ring. Each gathers its clients' SETs, sends as many bytes to the next, both write and sync one block, and the clients get their OK. No
// parsing, no data, no Raft, no third copy. It is a measure, not a proof that nothing can be faster; and no server: one read is taken for one request.
//
// Usage: bare DIRECTORY FIRST_PORT NODE
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { NODES = 3, KEY_SLOTS = 16384, CLIENTS_MAX = 256, SET_BYTES = 100, BLOCK = 4096, LOG_BLOCKS = 2048 };

struct batch {
    int clients[CLIENTS_MAX], count;
};

static const int yes = 1;
static _Alignas(BLOCK) char payload[LOG_BLOCKS * BLOCK];
static int poller, first_port, own;

static int must(long result, const char *what) {
    if (result < 0) err(1, "%s", what);
    return result;
}

static int watched(int socket) {
    setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    must(epoll_ctl(poller, EPOLL_CTL_ADD, socket, &(struct epoll_event){EPOLLIN, {.fd = socket}}), "epoll_ctl");
    return socket;
}

static int open_socket(int port, bool listens) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int opened = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
    if (listens) {
        setsockopt(opened, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
        must(bind(opened, (void *)&address, sizeof address), "bind");
        must(listen(opened, CLIENTS_MAX), "listen");
    } else {
        while (connect(opened, (void *)&address, sizeof address)) usleep(10000);
    }
    return opened;
}

// What load generators ask before they begin.
static void answer_question(int client, const char *request) {
    char nodes[1024], slots[1024];
    int nodes_length = 0, slots_length = 0;
    for (int node = 0; node < NODES; node++) {
        int first = node * KEY_SLOTS / NODES, last = (node + 1) * KEY_SLOTS / NODES - 1, port = first_port + node;
        const char *myself = node == own ? "myself," : "";
        nodes_length += sprintf(nodes + nodes_length, "%040d 127.0.0.1:%d@1 %smaster - 0 0 1 connected %d-%d\n", node, port, myself, first, last);
        slots_length += sprintf(slots + slots_length, "*3\r\n:%d\r\n:%d\r\n*2\r\n$9\r\n127.0.0.1\r\n:%d\r\n", first, last, port);
    }
    if (strstr(request, "NODES")) dprintf(client, "$%d\r\n%s\r\n", nodes_length, nodes);
    if (strstr(request, "SLOTS")) dprintf(client, "*%d\r\n%s", NODES, slots);
    for (; (request = strstr(request, "CONFIG")); request++) dprintf(client, "*2\r\n$1\r\na\r\n$2\r\nno\r\n");
}

static void serve(int listener, int next, int previous, int log) {
    struct batch forming = {0}, sent = {0};
    for (long clients = 0, block = 0;;) {
        struct epoll_event events[CLIENTS_MAX];
        int count = epoll_wait(poller, events, CLIENTS_MAX, forming.count && !sent.count ? 1 : -1);
        bool follows = false;
        for (int event = 0; event < count; event++) {
            int socket = events[event].data.fd;
            if (socket == listener) {
                watched(accept(listener, NULL, NULL));
                clients++;
                continue;
            }
            static char bytes[CLIENTS_MAX * SET_BYTES + 1];
            long length = read(socket, bytes, sizeof bytes - 1);
            if (length <= 0) {
                close(socket);
                clients--;
            } else if (socket == previous) {
                follows = true;
            } else if (socket == next) {
                for (int at = 0; at < sent.count; at++) send(sent.clients[at], "+OK\r\n", 5, 0);
                sent.count = 0;
            } else if (!memcmp(bytes, "*3\r\n$3\r\nSET", 11)) {
                if (forming.count == CLIENTS_MAX) errx(1, "too many clients");
                forming.clients[forming.count++] = socket;
            } else {
                bytes[length] = 0;
                answer_question(socket, bytes);
            }
        }
        // As Kvorum does, it waits up to a millisecond for seven of eight clients.
        bool leads = forming.count && !sent.count && (count == 0 || forming.count * 8 >= clients * 7);
        if (leads) {
            send(next, payload, forming.count * SET_BYTES, 0);
            sent = forming;
            forming.count = 0;
        }
        if (leads || follows) {
            must(pwrite(log, payload, BLOCK, block++ % LOG_BLOCKS * BLOCK), "write");
            must(fdatasync(log), "sync");
        }
        if (follows) send(previous, "k", 1, 0);
    }
}

int main(int count, char **words) {
    if (count != 4) errx(2, "usage: bare DIRECTORY FIRST_PORT NODE");
    signal(SIGPIPE, SIG_IGN);
    first_port = atoi(words[2]);
    own = atoi(words[3]);
    poller = must(epoll_create1(0), "epoll_create");
    // Written once ahead, so that no sync has blocks to allocate.
    int log = must(open(words[1], O_TMPFILE | O_RDWR | O_DIRECT, 0600), words[1]);
    must(write(log, memset(payload, 1, sizeof payload), sizeof payload), "write");
    must(fsync(log), "sync");
    int ring = open_socket(first_port + NODES + own, true);
    int next = watched(open_socket(first_port + NODES + (own + 1) % NODES, false));
    int previous = watched(accept(ring, NULL, NULL));
    serve(watched(open_socket(first_port + own, true)), next, previous, log);
}
