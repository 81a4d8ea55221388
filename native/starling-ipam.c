/*
 * Passes one call of a CNI runtime to this host's agent, and prints the agent's answer.
 *
 * The agent parses the configuration and builds the result. This program answers by itself only VERSION, and calls that
 * no agent answers. It ends within two seconds, whatever hangs.
 *
 * Request:  length (4 bytes, big-endian), then that many bytes: entries KEY=VALUE\0, an empty entry \0, all of stdin.
 * Answer:   exit code (1 byte), length (4 bytes, big-endian), then that many bytes for stdout.
 * Receipt:  the byte 'k' after the whole answer is on stdout. Without it, the agent undoes an ADD.
 *
 * The socket is $STARLING_CNI_SOCKET, else the path in the first line of the file PROGRAM.socket beside this program,
 * else /run/starling/cni.sock. If no agent answers, a DEL becomes a file in "del" beside the socket, and a STATUS
 * creates the file "unanswered" there.
 *
 * With a verb of netavark as its argument, the same program is podman's network driver: see netavark.c. Under the
 * name of a standard plugin, it starts that one: see launcher.c.
 */

#define _GNU_SOURCE
#include "announce.h"
#include "json.h"
#include "launcher.h"
#include "netavark.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <net/if.h>
#include <net/if_arp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define DEADLINE_MS 2000
#define AWAY_MAX_S 60
#define STDIN_MAX (1u << 20)
#define ENTRIES_MAX (256u << 10)
#define ANSWER_MAX (1u << 20)
/* Limits for waiting DELs: a host has about a thousand containers, and a configuration a few kB. */
#define QUEUE_FILES_MAX 4096
#define QUEUE_BYTES_MAX (64ll << 20)
/* If poll() calls a pipe writable, it takes this much without blocking. */
#define CHUNK 4096

#define VERSIONS "\"0.1.0\",\"0.2.0\",\"0.3.0\",\"0.3.1\",\"0.4.0\",\"1.0.0\",\"1.1.0\""

/* Error codes from the CNI specification. */
enum { BAD_ENVIRONMENT = 4, IO_FAILED = 5, TRY_LATER = 11, UNAVAILABLE = 50 };

/* Grows up to `max` bytes. */
struct bytes {
    char *at;
    size_t length, room, max;
};

static int64_t ends_at;
static char socket_path[sizeof((struct sockaddr_un *)0)->sun_path];
static struct bytes config = {.max = STDIN_MAX};

static int64_t clock_ms(clockid_t clock)
{
    struct timespec time;
    clock_gettime(clock, &time);
    return (int64_t)time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

static int remaining_ms(void)
{
    int64_t left = ends_at - clock_ms(CLOCK_MONOTONIC);
    return left > 0 ? (int)left : 0;
}

/* Returns false if the deadline passes first. */
static bool ready(int fd, short events)
{
    struct pollfd one = {.fd = fd, .events = events};
    int found;
    do
        found = poll(&one, 1, remaining_ms());
    while (found < 0 && errno == EINTR);
    return found > 0;
}

static bool append(struct bytes *to, const void *from, size_t length)
{
    if (length > to->max - to->length)
        return false;
    if (to->room < to->length + length) {
        size_t room = (to->length + length) * 2;
        char *moved = realloc(to->at, room);
        if (!moved)
            return false;
        to->at = moved;
        to->room = room;
    }
    memcpy(to->at + to->length, from, length);
    to->length += length;
    return true;
}

static bool write_all(int fd, const char *from, size_t length, bool waits)
{
    while (length > 0) {
        if (waits && !ready(fd, POLLOUT))
            return false;
        ssize_t written = write(fd, from, length < CHUNK ? length : CHUNK);
        if (written < 0 && errno != EINTR && errno != EAGAIN)
            return false;
        if (written > 0) {
            from += written;
            length -= (size_t)written;
        }
    }
    return true;
}

/* ---- answers without an agent ---------------------------------------------------------------------------------- */

static json config_member(const char *key)
{
    return config.at ? json_member(json_root(strndup(config.at, config.length)), key) : NULL;
}

/* Returns the configuration's cniVersion if this program supports it. */
static const char *config_version(void)
{
    json version = config_member("cniVersion");
    const char *quoted = json_source(version, "");
    bool is_supported = *quoted == '"' && strlen(quoted) == strlen("\"1.0.0\"") && strstr(VERSIONS, quoted);
    return is_supported ? json_text(version) : "1.0.0";
}

/* `text` must not need escapes. */
static int fail(int code, const char *text)
{
    char line[1024];
    int length = snprintf(line, sizeof line, "{\"cniVersion\":\"%s\",\"code\":%d,\"msg\":\"%s\"}\n",
                          config_version(), code, text);
    if (length > 0 && (size_t)length < sizeof line)
        write_all(STDOUT_FILENO, line, (size_t)length, true);
    return 1;
}

static int versions(void)
{
    static const char answer[] = "{\"cniVersion\":\"1.1.0\",\"supportedVersions\":[" VERSIONS "]}\n";
    return write_all(STDOUT_FILENO, answer, sizeof answer - 1, true) ? 0 : 1;
}

static int about(void)
{
    fputs("starling-ipam: gives containers addresses of this host's subnet by the starling agent.\n"
          "CNI protocol versions supported: 0.1.0, 0.2.0, 0.3.0, 0.3.1, 0.4.0, 1.0.0, 1.1.0\n",
          stderr);
    return 0;
}

/* ---- the request ------------------------------------------------------------------------------------------------ */

static bool entry(struct bytes *to, const char *format, ...)
{
    char text[256];
    va_list values;
    va_start(values, format);
    int length = vsnprintf(text, sizeof text, format, values);
    va_end(values);
    return length > 0 && (size_t)length < sizeof text && append(to, text, (size_t)length + 1);
}

/* Reads the first line of a small file. Returns false if there is none. */
static bool first_line(const char *path, char *line, size_t size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t length = read(fd, line, size - 1);
    close(fd);
    if (length <= 0)
        return false;
    line[length] = '\0';
    line[strcspn(line, "\n")] = '\0';
    return true;
}

/* Returns when the process of a /proc/PID/ns/net started, in ticks since boot, because pids are reused. */
static unsigned long long start_of(const char *netns)
{
    char path[64], line[1024];
    int pid, end = 0;
    if (sscanf(netns, "/proc/%d/%n", &pid, &end) != 1 || end == 0)
        return 0;
    snprintf(path, sizeof path, "/proc/%d/stat", pid);
    if (!first_line(path, line, sizeof line))
        return 0;
    /* The second field is the program's name, which may contain anything. The last bracket ends it. */
    const char *at = strrchr(line, ')');
    unsigned long long ticks = 0;
    if (!at || sscanf(at + 1, " %*c %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %llu",
                      &ticks) != 1)
        return 0;
    return ticks;
}

/* Network policy finds the container's port by this. `bridge` has made the interface before it asks for an address. */
static bool read_hardware_address(const char *netns, unsigned char mac[6])
{
    const char *command = getenv("CNI_COMMAND"), *ifname = getenv("CNI_IFNAME");
    struct ifreq link = {0};
    if (!command || strcmp(command, "ADD") != 0 || !ifname || strlen(ifname) >= sizeof link.ifr_name)
        return false;
    strcpy(link.ifr_name, ifname);
    int home = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC), inside = -1;
    int container = open(netns, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (home >= 0 && container >= 0 && setns(container, CLONE_NEWNET) == 0) {
        inside = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        if (setns(home, CLONE_NEWNET) < 0)
            abort();
    }
    bool found = inside >= 0 && ioctl(inside, SIOCGIFHWADDR, &link) == 0 && link.ifr_hwaddr.sa_family == ARPHRD_ETHER;
    memcpy(mac, link.ifr_hwaddr.sa_data, 6);
    close(inside);
    close(container);
    close(home);
    return found;
}

/* Adds the CNI_* variables and starling's own entries. Returns false if they are too long. */
static bool describe(struct bytes *to)
{
    extern char **environ;
    for (char **variable = environ; *variable; variable++)
        if (strncmp(*variable, "CNI_", 4) == 0 && !append(to, *variable, strlen(*variable) + 1))
            return false;
    bool fits = entry(to, "STARLING_PROTOCOL=1") &&
                entry(to, "STARLING_UPTIME_MS=%lld", (long long)clock_ms(CLOCK_BOOTTIME));
    char boot[64];
    if (first_line("/proc/sys/kernel/random/boot_id", boot, sizeof boot))
        fits = fits && entry(to, "STARLING_BOOT_ID=%s", boot);
    const char *netns = getenv("CNI_NETNS");
    struct stat stats;
    if (netns && *netns && stat(netns, &stats) == 0) {
        fits = fits && entry(to, "STARLING_NETNS=%llu:%llu", (unsigned long long)stats.st_dev,
                             (unsigned long long)stats.st_ino);
        unsigned long long ticks = start_of(netns);
        if (ticks)
            fits = fits && entry(to, "STARLING_NETNS_START=%llu", ticks);
        unsigned char mac[6];
        if (read_hardware_address(netns, mac))
            fits = fits && entry(to, "STARLING_MAC=%02x:%02x:%02x:%02x:%02x:%02x", mac[0], mac[1], mac[2], mac[3], mac[4],
                                 mac[5]);
    }
    return fits && append(to, "", 1);
}

/* ---- the exchange with the agent -------------------------------------------------------------------------------- */

static void find_socket(void)
{
    const char *named = getenv("STARLING_CNI_SOCKET");
    char beside[PATH_MAX + sizeof ".socket"], line[PATH_MAX];
    if (!named || !*named) {
        ssize_t length = readlink("/proc/self/exe", beside, PATH_MAX);
        if (length > 0) {
            strcpy(beside + length, ".socket");
            if (first_line(beside, line, sizeof line))
                named = line;
        }
    }
    if (!named || !*named)
        named = "/run/starling/cni.sock";
    /* No socket can have a longer path. It then stays empty, and no agent answers. */
    if (strlen(named) < sizeof socket_path)
        strcpy(socket_path, named);
}

/* Returns a connected socket, or -1. */
static int dial(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    strcpy(address.sun_path, socket_path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -1;
    /* This also limits connect(), which blocks while the agent's backlog is full. */
    int left = remaining_ms();
    struct timeval wait = {.tv_sec = left / 1000, .tv_usec = left % 1000 * 1000 + 1};
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait, sizeof wait);
    if (connect(fd, (struct sockaddr *)&address, sizeof address) == 0)
        return fd;
    close(fd);
    return -1;
}

static bool send_all(int fd, const void *from, size_t length)
{
    const char *at = from;
    while (length > 0) {
        if (!ready(fd, POLLOUT))
            return false;
        ssize_t sent = send(fd, at, length, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (sent < 0 && errno != EINTR && errno != EAGAIN)
            return false;
        if (sent > 0) {
            at += sent;
            length -= (size_t)sent;
        }
    }
    return true;
}

static bool receive(int fd, void *to, size_t length)
{
    char *at = to;
    while (length > 0) {
        if (!ready(fd, POLLIN))
            return false;
        ssize_t got = recv(fd, at, length, MSG_DONTWAIT);
        if (got == 0 || (got < 0 && errno != EINTR && errno != EAGAIN))
            return false;
        if (got > 0) {
            at += got;
            length -= (size_t)got;
        }
    }
    return true;
}

static void put_length(unsigned char to[4], size_t length)
{
    for (int byte = 0; byte < 4; byte++)
        to[byte] = (unsigned char)(length >> (24 - 8 * byte));
}

/* Prints the answer and returns its exit code. Returns -1, with nothing printed, if there is no answer. */
static int ask(const struct bytes *request, bool is_add)
{
    unsigned char head[5];
    int code = -1, fd = dial();
    if (fd < 0)
        return -1;
    put_length(head, request->length);
    if (send_all(fd, head, 4) && send_all(fd, request->at, request->length) &&
        receive(fd, head, sizeof head)) {
        size_t length = (size_t)head[1] << 24 | (size_t)head[2] << 16 | (size_t)head[3] << 8 | head[4];
        char *answer = length <= ANSWER_MAX ? malloc(length + 1) : NULL;
        if (answer && receive(fd, answer, length)) {
            bool told = write_all(STDOUT_FILENO, answer, length, true);
            /* If the receipt does not arrive, the agent may undo the ADD. */
            bool known = told && send(fd, "k", 1, MSG_DONTWAIT | MSG_NOSIGNAL) == 1;
            code = told && (known || !is_add) ? head[0] : 1;
        }
        free(answer);
    }
    close(fd);
    return code;
}

/* ---- DELs that wait for the agent ------------------------------------------------------------------------------- */

/* FNV-1a. */
static uint64_t hash(uint64_t seed, const char *from, size_t length)
{
    for (size_t at = 0; at < length; at++)
        seed = (seed ^ (unsigned char)from[at]) * 1099511628211u;
    return seed;
}

static bool has_room(int directory, size_t more)
{
    DIR *list = fdopendir(dup(directory));
    if (!list)
        return false;
    int files = 0;
    long long bytes = (long long)more;
    struct stat stats;
    for (struct dirent *each; (each = readdir(list));)
        if (fstatat(directory, each->d_name, &stats, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(stats.st_mode)) {
            files++;
            bytes += stats.st_size;
        }
    closedir(list);
    errno = ENOSPC;
    return files < QUEUE_FILES_MAX && bytes <= QUEUE_BYTES_MAX;
}

/*
 * Writes one request into one file. The agent reads the directory before it answers its first call, before each ADD,
 * and every half minute. An agent may start between the failed connect() and the rename(), but this needs no lock: the
 * file exists before this program ends, the next ADD for the container begins after that, and the agent reads the
 * directory before it executes that ADD. Without an ADD, it finds the file within half a minute.
 *
 * The name is a hash of what identifies the DEL, so that a repeated one replaces the first. The pid makes the temporary
 * name unique while this program runs.
 */
static bool put_aside(const struct bytes *request)
{
    char directory[sizeof socket_path + sizeof "/del"], name[32], temporary[64];
    strcpy(directory, socket_path);
    char *slash = strrchr(directory, '/');
    if (!slash) {
        errno = EINVAL;
        return false;
    }
    /* A service manager may remove this directory when it stops the agent. */
    *slash = '\0';
    mkdir(directory, 0755);
    strcpy(slash, "/del");
    if (mkdir(directory, 0700) < 0 && errno != EEXIST)
        return false;
    int at = open(directory, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (at < 0 || !has_room(at, request->length))
        return false;

    const char *id = getenv("CNI_CONTAINERID"), *ifname = getenv("CNI_IFNAME");
    uint64_t key = hash(14695981039346656037u, id, strlen(id) + 1);
    key = hash(hash(key, ifname, strlen(ifname) + 1), config.at, config.length);
    snprintf(name, sizeof name, "%016llx", (unsigned long long)key);
    snprintf(temporary, sizeof temporary, ".%s.%d", name, (int)getpid());
    int file = openat(at, temporary, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (file < 0)
        return false;
    bool done = write_all(file, request->at, request->length, false);
    done = close(file) == 0 && done && renameat(at, temporary, at, name) == 0;
    int reason = errno;
    if (!done)
        unlinkat(at, temporary, 0);
    errno = reason;
    return done;
}

/*
 * Returns 0 even if the DEL cannot be kept. A runtime would otherwise repeat it for ever, and the agent finds leases of
 * ended containers by itself.
 */
static int put_off(const struct bytes *request)
{
    const char *id = getenv("CNI_CONTAINERID"), *ifname = getenv("CNI_IFNAME");
    if (!id || !*id || !ifname || !*ifname)
        return fail(BAD_ENVIRONMENT, "DEL needs CNI_CONTAINERID and CNI_IFNAME");
    if (!put_aside(request))
        fprintf(stderr, "starling-ipam: no agent answers on %s, and the DEL cannot be kept for it: %s\n", socket_path,
                strerror(errno));
    return 0;
}

/* ---- STATUS while no agent runs --------------------------------------------------------------------------------- */

/*
 * An agent has a minute to restart before STATUS fails, because kubelet then marks the host as not ready. The file
 * "unanswered" beside the socket is as old as the first STATUS without an answer.
 */
static bool unanswered_path(char *path)
{
    strcpy(path, socket_path);
    char *slash = strrchr(path, '/');
    if (slash)
        strcpy(slash + 1, "unanswered");
    return slash != NULL;
}

/* If the directory does not exist, no agent has run since boot. */
static bool is_given_time(void)
{
    char path[sizeof socket_path + sizeof "unanswered"];
    struct stat stats;
    int file = unanswered_path(path) ? open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600) : -1;
    if (file < 0)
        return false;
    bool known = fstat(file, &stats) == 0;
    close(file);
    int64_t age = clock_ms(CLOCK_REALTIME) / 1000 - stats.st_mtim.tv_sec;
    return known && age < AWAY_MAX_S;
}

static void forget_unanswered(void)
{
    char path[sizeof socket_path + sizeof "unanswered"];
    if (unanswered_path(path))
        unlink(path);
}

/* ---- the call ---------------------------------------------------------------------------------------------------- */

static bool is(const char *command, const char *other)
{
    return strcmp(command, other) == 0;
}

/* Answers a call that no agent answers. */
static int alone(const char *command, const struct bytes *request)
{
    if (is(command, "DEL"))
        return put_off(request);
    /* A runtime may end a container whose CHECK fails, but a missing agent is not the container's fault. */
    if (is(command, "CHECK") || (is(command, "STATUS") && is_given_time()))
        return 0;
    return fail(is(command, "STATUS") ? UNAVAILABLE : TRY_LATER,
                "the starling agent of this host does not answer: is it running? (starling status)");
}

/* Opens closed standard streams, so that the socket cannot take their place. Returns false if stdout was closed. */
static bool hold_streams(void)
{
    bool told = fcntl(STDOUT_FILENO, F_GETFD) >= 0;
    for (int fd = 0; fd >= 0 && fd <= STDERR_FILENO;)
        fd = open("/dev/null", O_RDWR);
    return told;
}

static int read_config(void)
{
    char chunk[65536];
    for (;;) {
        if (!ready(STDIN_FILENO, POLLIN))
            return fail(IO_FAILED, "the configuration on stdin has no end");
        ssize_t got = read(STDIN_FILENO, chunk, sizeof chunk);
        if (got == 0)
            return 0;
        if (got < 0 && errno != EINTR && errno != EAGAIN)
            return fail(IO_FAILED, "the configuration on stdin cannot be read");
        if (got > 0 && !append(&config, chunk, (size_t)got))
            return fail(IO_FAILED, "the configuration on stdin is longer than 1 MiB");
    }
}

int main(int count, char **words)
{
    if (count > 0 && is_standard_plugin(words[0]))
        return launch_standard_plugin(words[0]);
    struct bytes request = {.max = ENTRIES_MAX};
    ends_at = clock_ms(CLOCK_MONOTONIC) + DEADLINE_MS;
    signal(SIGPIPE, SIG_IGN);
    if (!hold_streams())
        return 1;
    if (count > 1 && is_netavark_verb(words[1]))
        return serve_netavark(words[1], count > 2 ? words[2] : "");
    const char *command = getenv("CNI_COMMAND");
    if (!command || !*command)
        return about();
    if (is(command, "VERSION"))
        return versions();
    if (read_config() != 0)
        return 1;
    if (!is(command, "ADD") && !is(command, "DEL") && !is(command, "CHECK") && !is(command, "GC") &&
        !is(command, "STATUS"))
        return fail(BAD_ENVIRONMENT, "unknown CNI_COMMAND: it is none of ADD, DEL, CHECK, GC, STATUS, VERSION");
    /* As a step after bridge, the plugin only adds the resolver to the result, and holds nothing. */
    bool adds_dns = json_is_true(config_member("addsDns"));
    if (adds_dns && !is(command, "ADD"))
        return 0;
    if (!describe(&request))
        return fail(BAD_ENVIRONMENT, "the CNI_ variables are longer than 256 KiB");
    request.max += STDIN_MAX;
    if (!append(&request, config.at ? config.at : "", config.length))
        return fail(IO_FAILED, "no memory for the configuration");
    find_socket();
    int code = ask(&request, is(command, "ADD"));
    if (code >= 0 && is(command, "STATUS"))
        forget_unanswered();
    if (code == 0 && is(command, "ADD") && !adds_dns)
        announce_later(getenv("CNI_NETNS"), getenv("CNI_IFNAME"));
    return code < 0 ? alone(command, &request) : code;
}
