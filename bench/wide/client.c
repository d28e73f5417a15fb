/* The wide sweep's load generator. It knows no commands: job.py turns a load into pieces, and this program joins them.
 *
 * It reads a job from standard input, connects to 127.0.0.1, greets the server and prints "ready". It sends the load
 * after the next line of input, prints its figures, and keeps its connections until the input ends. The driver reads
 * the servers' clocks at those two stops, so that neither connecting nor closing counts.
 *
 *   job      port is_tls is_http reconnects milliseconds requests_max first_serial seed, and two roles: counted, side
 *   role     connection_count depth request_count, the greeting, and the requests
 *   request  weight reply_count piece_count, and the pieces
 *   piece    kind a b c; a space and a bytes follow a piece of text
 *   figures  requests reply_bytes side_replies seconds first_error
 *
 * TLS needs -DWITH_TLS -lssl -lcrypto. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>
#ifdef WITH_TLS
#include <openssl/ssl.h>
#endif

enum {
    LETTER_COUNT = 1 << 22, /* The longest run of letters, and the number of places at which a run can begin. */
    READ_BYTES = 1 << 18,
    LINE_BYTES_MAX = 256,
    EVENTS_MAX = 256,
    SILENCE_MS_MAX = 30000,
    QUIET_MS = 30, /* After so long without a message, the side connections are taken to have received everything. */
};

typedef enum {
    TEXT = 't',
    BEGIN_WORD = '(', /* The pieces up to END_WORD make one bulk string. */
    END_WORD = ')',
    RANDOM = 'r',     /* A number below a, plus b. */
    SHARED = 'k',     /* The same, but drawn once for the whole request. */
    CONNECTION = 'c', /* The connection's index modulo a. */
    SERIAL = 's',     /* The request's serial number times a, plus b, modulo c unless c is 0. */
    FRACTION = 'f',   /* A double between a and b. */
    LETTERS = 'd',    /* Between a and b letters. */
    VECTOR = 'v',     /* The bytes of a floats. */
} Kind;

typedef struct {
    char *bytes;
    long size, capacity;
} Buffer;

typedef struct {
    Kind kind;
    long a, b, c;
    char *text;
} Piece;

typedef struct {
    long weight, reply_count, piece_count, serial;
    Piece *pieces;
} Request;

typedef struct {
    long connection_count, depth, request_count, weight_sum;
    long replies_due; /* On all of the role's connections. */
    Request greeting, *requests;
} Role;

typedef struct {
    Role *role;
    long index;
    int socket;
    void *tls;
    Buffer out;
    long sent_bytes;
    bool awaits_room;
    long replies_due;
    long values_due; /* Of the current reply, nested values included. 0 between replies. */
    long skip_bytes; /* What remains of a bulk string or an HTTP body. */
    long body_bytes;
    char line[LINE_BYTES_MAX];
    long line_size;
} Connection;

static long port, is_tls, is_http, reconnects, duration_ms, requests_max, first_serial;
static Role counted, side;
static uint64_t random_state;
static char letters[2 * LETTER_COUNT];
static int poller;
static double deadline; /* 0 until the load begins. */
static long request_count, reply_bytes, side_reply_count;
static char first_error[LINE_BYTES_MAX];

static _Noreturn void fail(const char *reason) {
    printf("0 0 0 0 the load generator stopped: %s\n", reason);
    exit(1);
}

static void *allocated(void *memory) {
    if (!memory) fail("no memory");
    return memory;
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

/* SplitMix64. */
static uint64_t draw(void) {
    uint64_t bits = random_state += 0x9e3779b97f4a7c15;
    bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
    bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
    return bits ^ bits >> 31;
}

static double draw_fraction(void) { return (draw() >> 11) * 0x1p-53; }

/* The job */

static long read_number(void) {
    long number;
    if (scanf("%ld", &number) != 1) fail("the job lacks a number");
    return number;
}

static Request read_request(void) {
    Request request = {.serial = first_serial};
    request.weight = read_number();
    request.reply_count = read_number();
    request.piece_count = read_number();
    request.pieces = allocated(calloc(request.piece_count + 1, sizeof(Piece)));
    for (Piece *piece = request.pieces; piece < request.pieces + request.piece_count; piece++) {
        piece->kind = read_number();
        piece->a = read_number();
        piece->b = read_number();
        piece->c = read_number();
        if (piece->kind == LETTERS && piece->b > LETTER_COUNT) fail("a value is too long");
        if (piece->kind != TEXT) continue;
        piece->text = allocated(malloc(piece->a + 1));
        if (getchar() != ' ' || (long)fread(piece->text, 1, piece->a, stdin) != piece->a) fail("the job lacks a text");
    }
    return request;
}

static Role read_role(void) {
    Role role = {0};
    role.connection_count = read_number();
    role.depth = read_number();
    role.request_count = read_number();
    role.greeting = read_request();
    role.requests = allocated(calloc(role.request_count + 1, sizeof(Request)));
    for (long index = 0; index < role.request_count; index++) {
        role.requests[index] = read_request();
        role.weight_sum += role.requests[index].weight;
    }
    return role;
}

static void read_job(void) {
    long *settings[] = {&port, &is_tls, &is_http, &reconnects, &duration_ms, &requests_max, &first_serial};
    for (size_t index = 0; index < sizeof settings / sizeof *settings; index++) *settings[index] = read_number();
    random_state = read_number();
    counted = read_role();
    side = read_role();
}

/* Requests */

static void append(Buffer *buffer, const void *bytes, long size) {
    if (buffer->size + size >= buffer->capacity) {
        buffer->capacity = 2 * (buffer->size + size + 1);
        buffer->bytes = allocated(realloc(buffer->bytes, buffer->capacity));
    }
    memcpy(buffer->bytes + buffer->size, bytes, size);
    buffer->size += size;
}

static void append_number(Buffer *buffer, uint64_t number) {
    char digits[20], *end = digits + sizeof digits, *first = end;
    do *--first = '0' + number % 10;
    while (number /= 10);
    append(buffer, first, end - first);
}

static void append_request(Connection *connection, Request *request) {
    static Buffer word;
    Buffer *to = &connection->out;
    uint64_t shared = draw();
    for (Piece *piece = request->pieces; piece < request->pieces + request->piece_count; piece++) {
        long a = piece->a, b = piece->b;
        switch (piece->kind) {
        case TEXT: append(to, piece->text, a); break;
        case RANDOM: append_number(to, draw() % a + b); break;
        case SHARED: append_number(to, shared % a + b); break;
        case CONNECTION: append_number(to, connection->index % a); break;
        case SERIAL: append_number(to, piece->c ? (request->serial * a + b) % piece->c : request->serial * a + b); break;
        case LETTERS: {
            long size = a + draw() % (b - a + 1);
            append(to, letters + draw() % LETTER_COUNT, size);
            break;
        }
        case FRACTION: {
            char text[32];
            append(to, text, snprintf(text, sizeof text, "%.15g", a + (b - a) * draw_fraction()));
            break;
        }
        case VECTOR:
            for (long index = 0; index < a; index++) append(to, &(float){draw_fraction() - 0.5}, sizeof(float));
            break;
        case BEGIN_WORD:
            word.size = 0;
            to = &word;
            break;
        case END_WORD:
            to = &connection->out;
            append(to, "$", 1);
            append_number(to, word.size);
            append(to, "\r\n", 2);
            append(to, word.bytes, word.size);
            append(to, "\r\n", 2);
            break;
        }
    }
    request->serial++;
    connection->replies_due += request->reply_count;
    connection->role->replies_due += request->reply_count;
}

static Request *choose_request(Role *role) {
    Request *request = role->requests;
    for (long rest = draw() % role->weight_sum; rest >= request->weight; request++) rest -= request->weight;
    return request;
}

/* Sockets */

#ifdef WITH_TLS
static void begin_tls(Connection *connection) {
    static SSL_CTX *context;
    if (!context) {
        context = allocated(SSL_CTX_new(TLS_client_method()));
        /* Every server then does the same key exchange, whichever it would prefer. */
        SSL_CTX_set1_groups_list(context, "X25519");
        SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    }
    connection->tls = allocated(SSL_new(context));
    SSL_set_fd(connection->tls, connection->socket);
    if (SSL_connect(connection->tls) != 1) fail("the TLS handshake failed");
}

static void end_tls(Connection *connection) {
    SSL_shutdown(connection->tls);
    SSL_free(connection->tls);
}

static long moved_by_tls(Connection *connection, int result) {
    if (result > 0) return result;
    int reason = SSL_get_error(connection->tls, result);
    if (reason != SSL_ERROR_WANT_READ && reason != SSL_ERROR_WANT_WRITE) fail("a TLS connection broke");
    return 0;
}
#else
static void begin_tls(Connection *connection) { fail("it was built without TLS"); }
static void end_tls(Connection *connection) {}
#endif

static long moved(long result) {
    if (result == 0) fail("the server closed a connection");
    if (result < 0 && errno != EAGAIN) fail(strerror(errno));
    return result < 0 ? 0 : result;
}

/* This and write_some return 0 if the socket is not ready. */
static long read_some(Connection *connection, char *bytes, long size) {
#ifdef WITH_TLS
    if (is_tls) return moved_by_tls(connection, SSL_read(connection->tls, bytes, size));
#endif
    return moved(read(connection->socket, bytes, size));
}

static long write_some(Connection *connection, const char *bytes, long size) {
#ifdef WITH_TLS
    if (is_tls) return moved_by_tls(connection, SSL_write(connection->tls, bytes, size));
#endif
    return moved(write(connection->socket, bytes, size));
}

static void watch(Connection *connection, int operation) {
    struct epoll_event event = {.events = EPOLLIN | (connection->awaits_room ? EPOLLOUT : 0), .data.ptr = connection};
    if (epoll_ctl(poller, operation, connection->socket, &event)) fail(strerror(errno));
}

static void open_socket(Connection *connection) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    connection->socket = socket(AF_INET, SOCK_STREAM, 0);
    if (connection->socket < 0) fail(strerror(errno));
    setsockopt(connection->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (connect(connection->socket, (struct sockaddr *)&address, sizeof address)) fail(strerror(errno));
    if (is_tls) begin_tls(connection);
    fcntl(connection->socket, F_SETFL, O_NONBLOCK);
    watch(connection, EPOLL_CTL_ADD);
}

static void flush(Connection *connection) {
    Buffer *out = &connection->out;
    while (connection->sent_bytes < out->size) {
        long size = write_some(connection, out->bytes + connection->sent_bytes, out->size - connection->sent_bytes);
        if (!size) break;
        connection->sent_bytes += size;
    }
    bool has_rest = connection->sent_bytes < out->size;
    if (!has_rest) connection->sent_bytes = out->size = 0;
    if (has_rest == connection->awaits_room) return;
    connection->awaits_room = has_rest;
    watch(connection, EPOLL_CTL_MOD);
}

/* Replies */

static void note_error(const char *line) {
    if (!*first_error) strcpy(first_error, line);
}

static void end_value(Connection *connection) {
    if (--connection->values_due) return;
    if (connection->role == &side) side_reply_count++;
    /* A subscriber's messages answer no request. */
    if (!connection->replies_due) return;
    connection->replies_due--;
    connection->role->replies_due--;
}

static void take_resp_line(Connection *connection, const char *line) {
    if (!connection->values_due) connection->values_due = 1;
    switch (*line) {
    case '-': note_error(line); break;
    case '%': connection->values_due += 2 * atol(line + 1); break;
    case '*':
    case '~':
    case '>':
        if (line[1] != '-') connection->values_due += atol(line + 1);
        break;
    case '$':
    case '=':
        if (line[1] == '-') break;
        connection->skip_bytes = atol(line + 1) + strlen("\r\n");
        return;
    }
    end_value(connection);
}

static void take_http_line(Connection *connection, const char *line) {
    const char *length = "content-length:";
    if (!connection->values_due) {
        if (strncmp(line, "HTTP/1.1 2", strlen("HTTP/1.1 2"))) note_error(line);
        connection->values_due = 1;
        connection->body_bytes = 0;
    } else if (!strncasecmp(line, length, strlen(length))) {
        connection->body_bytes = atol(line + strlen(length));
    } else if (!*line) {
        connection->skip_bytes = connection->body_bytes;
        if (!connection->skip_bytes) end_value(connection);
    }
}

static void scan(Connection *connection, const char *at, const char *end) {
    while (at < end) {
        if (connection->skip_bytes) {
            long size = connection->skip_bytes < end - at ? connection->skip_bytes : end - at;
            at += size;
            connection->skip_bytes -= size;
            if (!connection->skip_bytes) end_value(connection);
            continue;
        }
        char byte = *at++;
        if (byte == '\n') {
            connection->line[connection->line_size] = 0;
            connection->line_size = 0;
            (is_http ? take_http_line : take_resp_line)(connection, connection->line);
        } else if (byte != '\r' && connection->line_size < LINE_BYTES_MAX - 1) {
            connection->line[connection->line_size++] = byte;
        }
    }
}

static void receive(Connection *connection) {
    static char bytes[READ_BYTES];
    long size;
    do {
        size = read_some(connection, bytes, READ_BYTES);
        if (connection->role == &counted) reply_bytes += size;
        scan(connection, bytes, bytes + size);
    } while (is_tls ? size > 0 : size == READ_BYTES); /* TLS hands out one record at a time. */
}

/* The loop */

/* Sends a connection's next pipeline, if the last one has been answered and the load goes on. */
static void send_pipeline(Connection *connection) {
    Role *role = connection->role;
    bool is_counted = role == &counted;
    if (connection->replies_due || !role->request_count) return;
    if (is_counted && (request_count == requests_max || now() > deadline)) return;
    if (is_counted && reconnects) {
        if (is_tls) end_tls(connection);
        close(connection->socket);
        open_socket(connection);
    }
    for (long sent = 0; sent < role->depth && !(is_counted && request_count == requests_max); sent++) {
        append_request(connection, choose_request(role));
        request_count += is_counted;
    }
    flush(connection);
}

/* Returns false if nothing happened within the time. */
static bool poll_once(int wait_ms) {
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(poller, events, EVENTS_MAX, wait_ms);
    for (int index = 0; index < count; index++) {
        Connection *connection = events[index].data.ptr;
        if (events[index].events & EPOLLOUT) flush(connection);
        receive(connection);
        send_pipeline(connection);
    }
    return count != 0;
}

static void await_replies(Role *role) {
    while (role->replies_due)
        if (!poll_once(SILENCE_MS_MAX)) fail("the server does not answer");
}

static void await_quiet(void) {
    double end = now() + SILENCE_MS_MAX / 1e3;
    while (poll_once(QUIET_MS))
        if (now() > end) fail("the side connections never wait");
}

static Connection *open_role(Role *role) {
    Connection *connections = allocated(calloc(role->connection_count + 1, sizeof(Connection)));
    for (long index = 0; index < role->connection_count; index++) {
        Connection *connection = &connections[index];
        *connection = (Connection){.role = role, .index = index};
        open_socket(connection);
        append_request(connection, &role->greeting);
        flush(connection);
        send_pipeline(connection);
    }
    return connections;
}

int main(void) {
    signal(SIGPIPE, SIG_IGN);
    setlinebuf(stdout);
    read_job();
    const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    for (long index = 0; index < LETTER_COUNT; index++) letters[index] = alphabet[draw() % (sizeof alphabet - 1)];
    memcpy(letters + LETTER_COUNT, letters, LETTER_COUNT);

    poller = epoll_create1(0);
    open_role(&side);
    if (!side.request_count) await_replies(&side);
    Connection *connections = open_role(&counted);
    await_replies(&counted);
    await_quiet();
    puts("ready");
    read_number();

    reply_bytes = side_reply_count = 0;
    double start = now();
    deadline = start + duration_ms / 1e3;
    for (long index = 0; index < counted.connection_count; index++) send_pipeline(&connections[index]);
    await_replies(&counted);
    double seconds = now() - start;
    if (side.connection_count) await_quiet();
    printf("%ld %ld %ld %f %s\n", request_count, reply_bytes, side_reply_count, seconds, first_error);
    while (getchar() != EOF) continue;
}
