// Serves a file system with faults.
//   server DIRECTORY CAPACITY_BYTES IGNORES_CASE REFUSES_SHARED_MAPPINGS
// It prints the descriptor of the tmpfs that holds the files, and then answers each command on its standard input
// with a line of two numbers: the injected failures, and the bytes that were read. `obey` has the commands. At the end
// of its input, it unmounts DIRECTORY, removes it and exits, which also frees the tmpfs.
#include "server.h"

#include <linux/fuse.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/resource.h>

enum { HANG_POLL_MS = 20 };

// A request that waits until the disk stops hanging.
struct held {
    struct held *next;
    struct fuse_in_header request[];
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static enum { WORKING, DETACHED, WRITES_HANG, ALL_HANGS } state;
static struct fuse_session *session;
static struct held *held;
static const char *directory;
static int root;

static void end(int status) {
    umount2(directory, MNT_DETACH);
    rmdir(directory);
    _exit(status);
}

void require(bool holds, const char *operation) {
    if (holds) return;
    perror(operation);
    end(1);
}

static bool writes(uint32_t opcode) {
    switch (opcode) {
    case FUSE_WRITE: case FUSE_FSYNC: case FUSE_FSYNCDIR: case FUSE_FALLOCATE: case FUSE_SETATTR: case FUSE_CREATE:
    case FUSE_MKDIR: case FUSE_SYMLINK: case FUSE_LINK: case FUSE_UNLINK: case FUSE_RMDIR: case FUSE_RENAME:
    case FUSE_RENAME2:
        return true;
    default:
        return false;
    }
}

// A real file system answers the other requests from memory.
static bool needs_device(uint32_t opcode) {
    return writes(opcode) || opcode == FUSE_READ || opcode == FUSE_READDIR || opcode == FUSE_LOOKUP;
}

static bool hangs(uint32_t opcode) {
    return state == ALL_HANGS ? needs_device(opcode) : state == WRITES_HANG && writes(opcode);
}

static void reject(const struct fuse_in_header *request) {
    struct fuse_out_header response = {.len = sizeof response, .error = -EIO, .unique = request->unique};
    failures += write(fuse_session_fd(session), &response, sizeof response) > 0;
}

static void process(struct fuse_in_header *request) {
    if (state == DETACHED && needs_device(request->opcode)) return reject(request);
    fuse_session_process_buf(session, &(struct fuse_buf){.mem = request, .size = request->len});
}

static bool is_killed(uint32_t thread) {
    char line[256];
    unsigned long long pending = 0;
    snprintf(line, sizeof line, "/proc/%u/status", thread);
    FILE *status = fopen(line, "r");
    if (!status) return false;
    while (fgets(line, sizeof line, status) && sscanf(line, "SigPnd: %llx", &pending) != 1) {}
    fclose(status);
    return pending & 1 << (SIGKILL - 1);
}

// The kernel keeps a killed process until its requests are answered, so a test that fails would never end.
static void release_held(void) {
    for (struct held **link = &held, *one; (one = *link);) {
        if (!hangs(one->request->opcode)) {
            process(one->request);
        } else if (is_killed(one->request->pid)) {
            reject(one->request);
        } else {
            link = &one->next;
            continue;
        }
        *link = one->next;
        free(one);
    }
}

static void hold(const struct fuse_in_header *request) {
    struct held **link = &held;
    while (*link) link = &(*link)->next;
    *link = calloc(1, sizeof **link + request->len);
    require(*link, "hold a request");
    memcpy((*link)->request, request, request->len);
}

static _Noreturn void *serve(void *unused) {
    struct fuse_buf buffer = {0};
    for (bool is_holding = false;;) {
        bool is_ready = !is_holding || poll(&(struct pollfd){fuse_session_fd(session), POLLIN}, 1, HANG_POLL_MS) > 0;
        int bytes = is_ready ? fuse_session_receive_buf(session, &buffer) : 0;
        if (fuse_session_exited(session)) end(0);
        pthread_mutex_lock(&mutex);
        release_held();
        struct fuse_in_header *request = buffer.mem;
        if (bytes > 0) hangs(request->opcode) ? hold(request) : process(request);
        is_holding = held;
        pthread_mutex_unlock(&mutex);
    }
}

// Sets the size of the tmpfs, but not below its use. A size of 0 would mean no limit.
static void resize(uint64_t bytes, bool is_beyond_use) {
    struct statvfs volume;
    char size[32];
    require(fstatvfs(root, &volume) == 0, "read the use of the tmpfs");
    uint64_t used = (volume.f_blocks - volume.f_bfree) * volume.f_frsize;
    if (is_beyond_use) bytes = used + bytes < capacity_bytes ? used + bytes : capacity_bytes;
    snprintf(size, sizeof size, "%lu", bytes > used ? bytes : used ? used : BLOCK);
    int context = fspick(root, "", FSPICK_EMPTY_PATH);
    require(fsconfig(context, FSCONFIG_SET_STRING, "size", size, 0) == 0, "set the size of the tmpfs");
    require(fsconfig(context, FSCONFIG_CMD_RECONFIGURE, NULL, NULL, 0) == 0, "resize the tmpfs");
    close(context);
}

// Unlike `posix_fadvise`, this also evicts mapped pages. It waits for locked pages, whose requests need the mutex.
static void evict(fuse_ino_t id) {
    fuse_ino_t first = id ? id : FUSE_ROOT_ID + 1, last = id ? id : node_ids();
    pthread_mutex_unlock(&mutex);
    for (id = first; id <= last; id++) fuse_lowlevel_notify_inval_inode(session, id, 0, 0);
    pthread_mutex_lock(&mutex);
}

static void obey(const char *line) {
    struct rule rule = {0};
    uint64_t number;
    if (sscanf(line, "fail %u %lu %ld %ld %d %255[^\n]", &rule.operation, &rule.id, &rule.block, &rule.times,
               &rule.error, rule.pattern) == 6) {
        add_rule(rule);
    } else if (sscanf(line, "forgive %lu", &number) == 1) {
        remove_rules(number);
    } else if (sscanf(line, "state %u", &state) == 1) {
        release_held();
    } else if (sscanf(line, "evict %lu", &number) == 1) {
        evict(number);
    } else if (sscanf(line, "capacity %lu", &capacity_bytes) == 1) {
        resize(capacity_bytes, false);
    } else if (sscanf(line, "free %lu", &number) == 1) {
        resize(number < capacity_bytes ? number : capacity_bytes, true);
    } else {
        errno = EINVAL;
        require(!strcmp(line, "count\n"), line);
    }
}

static void on_signal(int signal) { end(1); }

int main(int count, char **arguments) {
    if (count != 5) return 2;
    directory = arguments[1];
    capacity_bytes = strtoull(arguments[2], NULL, 10);
    ignores_case = !strcmp(arguments[3], "true");
    refuses_shared_mappings = !strcmp(arguments[4], "true");
    for (const int *number = (int[]){SIGTERM, SIGINT, SIGHUP, SIGPIPE, 0}; *number; number++) signal(*number, on_signal);
    umask(0);
    // The server holds a descriptor for every file that the kernel knows.
    struct rlimit files;
    require(getrlimit(RLIMIT_NOFILE, &files) == 0, "read the limit of open files");
    files.rlim_cur = files.rlim_max;
    require(setrlimit(RLIMIT_NOFILE, &files) == 0, "raise the limit of open files");

    int context = fsopen("tmpfs", 0);
    require(context >= 0 && fsconfig(context, FSCONFIG_CMD_CREATE, NULL, NULL, 0) == 0, "create a tmpfs");
    require((root = fsmount(context, 0, MOUNT_ATTR_NOATIME)) >= 0, "mount the tmpfs");
    resize(capacity_bytes, false);
    remember(FUSE_ROOT_ID, root);

    struct fuse_args options = FUSE_ARGS_INIT(2, ((char *[]){arguments[0], "-oallow_other,noatime,fsname=faulty-disk"}));
    session = fuse_session_new(&options, &OPERATIONS, sizeof OPERATIONS, NULL);
    require(session && fuse_session_mount(session, directory) == 0, "mount the file system");
    pthread_t server;
    require(pthread_create(&server, NULL, serve, NULL) == 0, "start a thread");
    setlinebuf(stdout);
    printf("%d\n", root);
    for (char line[512]; fgets(line, sizeof line, stdin);) {
        pthread_mutex_lock(&mutex);
        obey(line);
        printf("%lu %lu\n", failures, read_bytes);
        pthread_mutex_unlock(&mutex);
    }
    end(0);
}
