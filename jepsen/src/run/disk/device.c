// A block device with a volatile write cache, served through FUSE for a loop device.
//   device IMAGE FILE
// It mounts itself over FILE. Writes stay in memory until a flush, which the loop device sends as fsync, copies them
// to IMAGE. It prints "ready", and then answers each command on its standard input with one line:
//   off                          fails the next flush, and every request after it or after 50 ms. Waiting for a
//                                flush makes it likely that the power is lost while writes are in flight
//   on all|writes|blocks SEED    loses all cached writes, about half of them, or about half of their blocks; then
//                                serves requests again, and prints the numbers of lost and of cached blocks
//   stall, resume                leaves all requests waiting; serves them again
// At the end of its input, it flushes the cache unless it is off, and exits.
#define _GNU_SOURCE
#define _FILE_OFFSET_BITS 64
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fuse3/fuse.h>
#include <fuse3/fuse_lowlevel.h>
#include <poll.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <time.h>
#include <unistd.h>

// A block is written completely or not at all. A full cache is flushed.
enum { BLOCK = 4096, CACHE_BLOCKS = 65536, POWER_OFF_MS = 50 };

struct cached_write {
    struct cached_write *next;
    size_t first_block, blocks;
    char data[];
};

static bool is_stalled;
static int image;
static size_t size;
static enum { ON, GOING_OFF, OFF } power;
static long off_at_ms;
// The unflushed writes, oldest first.
static struct cached_write *oldest, **cache_end = &oldest;
static size_t cached_blocks;
// The newest cached contents of each block, or NULL.
static const char **newest;

static void require(bool holds, const char *operation) {
    if (holds) return;
    perror(operation);
    exit(1);
}

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void power_off(void) {
    power = OFF;
    puts("off");
}

static void persist(const struct cached_write *write, size_t from, size_t blocks) {
    ssize_t bytes = blocks * BLOCK;
    off_t offset = (write->first_block + from) * BLOCK;
    require(pwrite(image, write->data + from * BLOCK, bytes, offset) == bytes, "write the image");
}

static void empty_cache(void) {
    while (oldest) {
        struct cached_write *write = oldest;
        memset(newest + write->first_block, 0, write->blocks * sizeof *newest);
        oldest = write->next;
        free(write);
    }
    cache_end = &oldest;
    cached_blocks = 0;
}

static void flush_cache(void) {
    for (struct cached_write *write = oldest; write; write = write->next) persist(write, 0, write->blocks);
    empty_cache();
}

// Returns the number of lost blocks.
static size_t lose_cache(const char *loss, unsigned seed) {
    bool loses_writes = !strcmp(loss, "writes"), loses_blocks = !strcmp(loss, "blocks");
    size_t lost = cached_blocks;
    srandom(seed);
    for (struct cached_write *write = oldest; write; write = write->next) {
        bool keeps_write = loses_writes && random() % 2;
        for (size_t block = 0; block < write->blocks; block++) {
            if (keeps_write || (loses_blocks && random() % 2)) {
                persist(write, block, 1);
                lost--;
            }
        }
    }
    empty_cache();
    return lost;
}

static bool can_serve(size_t bytes, off_t offset) {
    return power != OFF && bytes % BLOCK == 0 && offset % BLOCK == 0 && offset + bytes <= size;
}

static int read_at(const char *path, char *buffer, size_t bytes, off_t offset, struct fuse_file_info *file) {
    if (!can_serve(bytes, offset)) return -EIO;
    require(pread(image, buffer, bytes, offset) == (ssize_t)bytes, "read the image");
    for (size_t at = 0; at < bytes; at += BLOCK) {
        const char *cached = newest[(offset + at) / BLOCK];
        if (cached) memcpy(buffer + at, cached, BLOCK);
    }
    return bytes;
}

static int write_at(const char *path, const char *buffer, size_t bytes, off_t offset, struct fuse_file_info *file) {
    if (!can_serve(bytes, offset)) return -EIO;
    if (cached_blocks >= CACHE_BLOCKS) flush_cache();
    struct cached_write *write = malloc(sizeof *write + bytes);
    require(write, "cache a write");
    *write = (struct cached_write){.first_block = offset / BLOCK, .blocks = bytes / BLOCK};
    memcpy(write->data, buffer, bytes);
    for (size_t block = 0; block < write->blocks; block++) newest[write->first_block + block] = write->data + block * BLOCK;
    *cache_end = write;
    cache_end = &write->next;
    cached_blocks += write->blocks;
    return bytes;
}

static int flush(const char *path, int data_only, struct fuse_file_info *file) {
    if (power == GOING_OFF) power_off();
    if (power == OFF) return -EIO;
    flush_cache();
    return 0;
}

static int attributes(const char *path, struct stat *status, struct fuse_file_info *file) {
    *status = (struct stat){.st_mode = S_IFREG | 0600, .st_nlink = 1, .st_size = size};
    return 0;
}

static void *start(struct fuse_conn_info *connection, struct fuse_config *config) {
    // The kernel's page cache would survive a power loss.
    config->direct_io = 1;
    config->attr_timeout = 3600;
    return NULL;
}

// Returns false at the end of the input. The next command is sent only after the response, so none is buffered.
static bool obey_command(void) {
    char line[64], loss[16];
    unsigned seed;
    if (!fgets(line, sizeof line, stdin)) return false;
    if (sscanf(line, "on %15s %u", loss, &seed) == 2) {
        size_t cached = cached_blocks;
        printf("%zu %zu\n", lose_cache(loss, seed), cached);
        power = ON;
    } else if (!strcmp(line, "stall\n") || !strcmp(line, "resume\n")) {
        is_stalled = !strcmp(line, "stall\n");
        puts("done");
    } else {
        errno = EINVAL;
        require(!strcmp(line, "off\n"), line);
        power = GOING_OFF;
        off_at_ms = now_ms() + POWER_OFF_MS;
    }
    return true;
}

// The last process of a mount namespace unmounts its file systems as it exits. If that were this process, it would
// wait forever for its own responses. It therefore moves to a namespace of its own, which has no mounts.
static void leave_mount_namespace(void) {
    require(unshare(CLONE_NEWNS) == 0, "create a mount namespace");
    require(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) == 0, "make the mounts private");
    require(umount2("/", MNT_DETACH) == 0, "detach the private mounts");
}

static void serve(struct fuse_session *session) {
    struct pollfd inputs[] = {{STDIN_FILENO, POLLIN}, {fuse_session_fd(session), POLLIN}};
    struct fuse_buf request = {0};
    while (!fuse_session_exited(session)) {
        if (power == GOING_OFF && now_ms() >= off_at_ms) power_off();
        if (poll(inputs, is_stalled ? 1 : 2, power == GOING_OFF ? 1 : -1) < 0) {
            require(errno == EINTR, "poll");
        } else if (inputs[0].revents) {
            if (!obey_command()) return;
        } else if (!is_stalled && inputs[1].revents && fuse_session_receive_buf(session, &request) > 0) {
            fuse_session_process_buf(session, &request);
        }
    }
}

int main(int count, char **arguments) {
    if (count != 3) {
        fputs("usage: device IMAGE FILE\n", stderr);
        return 2;
    }
    image = open(arguments[1], O_RDWR);
    require(image >= 0, arguments[1]);
    size = lseek(image, 0, SEEK_END);
    newest = calloc(size / BLOCK, sizeof *newest);
    require(newest, "allocate the cache");

    static const struct fuse_operations operations = {
        .getattr = attributes, .read = read_at, .write = write_at, .fsync = flush, .init = start};
    struct fuse_args options = FUSE_ARGS_INIT(1, arguments);
    struct fuse *fuse = fuse_new(&options, &operations, sizeof operations, NULL);
    require(fuse && fuse_mount(fuse, arguments[2]) == 0, "mount through FUSE");
    leave_mount_namespace();
    setlinebuf(stdout);
    puts("ready");
    serve(fuse_get_session(fuse));
    if (power == ON) flush_cache();
    return 0;
}
