// The file operations, which pass through to a private tmpfs unless a fault applies.
#include "server.h"

// The kernel may cache names and attributes for this long, because all their changes pass through it.
static const double CACHE_SECONDS = 3600;

// A file that the kernel knows. Its id is its inode number, which tmpfs counts up from 1 and does not reuse.
struct node {
    int fd;
    uint64_t lookups, opens;
};

static struct node *nodes;
static size_t node_slots;
bool ignores_case, refuses_shared_mappings;
uint64_t capacity_bytes, read_bytes;

static void reply(fuse_req_t request, long result) { fuse_reply_err(request, result < 0 ? errno : 0); }

static int status_of(int fd, struct stat *status) { return fstatat(fd, "", status, AT_EMPTY_PATH); }

// A path that leads to an open file. It is valid until the next call.
const char *path_of(int fd) {
    static char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    return path;
}

// Takes over the descriptor, and counts one more lookup.
void remember(fuse_ino_t id, int fd) {
    if (id >= node_slots) {
        nodes = realloc(nodes, 2 * id * sizeof *nodes);
        require(nodes, "grow the table of files");
        while (node_slots < 2 * id) nodes[node_slots++] = (struct node){.fd = -1};
    }
    if (nodes[id].fd >= 0) close(nodes[id].fd);
    nodes[id].fd = fd;
    nodes[id].lookups++;
}

size_t node_ids(void) { return node_slots; }

// Frees a deleted file's space at once. The kernel's `forget` comes at a time that a simulation could not replay.
static void close_if_unused(fuse_ino_t id) {
    struct stat status;
    if (id >= node_slots || nodes[id].fd < 0 || nodes[id].opens) return;
    if (nodes[id].lookups && (status_of(nodes[id].fd, &status) || status.st_nlink || !S_ISREG(status.st_mode))) return;
    close(nodes[id].fd);
    nodes[id].fd = -1;
}

// The stored spelling of a name.
static const char *spelled(fuse_ino_t parent, const char *name, char stored[NAME_MAX + 1]) {
    DIR *dir = ignores_case ? opendir(path_of(nodes[parent].fd)) : NULL;
    if (!dir) return name;
    for (struct dirent *entry; (entry = readdir(dir));) {
        if (strcasecmp(entry->d_name, name)) continue;
        name = strcpy(stored, entry->d_name);
        break;
    }
    closedir(dir);
    return name;
}
#define AT(parent, name) nodes[parent].fd, spelled(parent, name, (char[NAME_MAX + 1]){0})

static fuse_ino_t id_of(fuse_ino_t parent, const char *name) {
    struct stat status;
    return fstatat(AT(parent, name), &status, AT_SYMLINK_NOFOLLOW) ? 0 : status.st_ino;
}

static bool find(fuse_ino_t parent, const char *name, struct fuse_entry_param *entry) {
    // Another spelling of a name must not outlive the file in the kernel's cache.
    *entry = (struct fuse_entry_param){.attr_timeout = CACHE_SECONDS, .entry_timeout = ignores_case ? 0 : CACHE_SECONDS};
    int fd = openat(AT(parent, name), O_PATH | O_NOFOLLOW);
    if (fd < 0) return false;
    require(status_of(fd, &entry->attr) == 0, "read a file's status");
    remember(entry->ino = entry->attr.st_ino, fd);
    return true;
}

static void reply_entry(fuse_req_t request, int result, fuse_ino_t parent, const char *name) {
    struct fuse_entry_param entry;
    if (result < 0 || !find(parent, name, &entry)) return reply(request, -1);
    fuse_reply_entry(request, &entry);
}

static void on_init(void *data, struct fuse_conn_info *connection) {
    // Cached pages must hide changes below them, requests must come in a reproducible order and with their data,
    // and every truncation must pass through `setattr`.
    connection->want &= ~(FUSE_CAP_AUTO_INVAL_DATA | FUSE_CAP_ASYNC_READ | FUSE_CAP_ASYNC_DIO | FUSE_CAP_SPLICE_READ |
                          FUSE_CAP_ATOMIC_O_TRUNC);
}

static void on_lookup(fuse_req_t request, fuse_ino_t parent, const char *name) { reply_entry(request, 0, parent, name); }

static void on_forget(fuse_req_t request, fuse_ino_t id, uint64_t lookups) {
    nodes[id].lookups -= lookups;
    close_if_unused(id);
    fuse_reply_none(request);
}

static void on_getattr(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *file) {
    struct stat status;
    if (status_of(nodes[id].fd, &status)) return (void)fuse_reply_err(request, ESTALE);
    fuse_reply_attr(request, &status, CACHE_SECONDS);
}

static void on_setattr(fuse_req_t request, fuse_ino_t id, struct stat *to, int set, struct fuse_file_info *file) {
    const char *path = path_of(nodes[id].fd);
    if (set & FUSE_SET_ATTR_MODE && chmod(path, to->st_mode)) return reply(request, -1);
    if (set & FUSE_SET_ATTR_SIZE) {
        if (truncate(path, to->st_size)) return reply(request, -1);
        replace_blocks(id, to->st_size, INT64_MAX);
    }
    if (set & FUSE_SET_ATTR_MTIME) {
        struct timespec times[] = {{.tv_nsec = UTIME_OMIT}, to->st_mtim};
        if (set & FUSE_SET_ATTR_MTIME_NOW) times[1].tv_nsec = UTIME_NOW;
        if (utimensat(AT_FDCWD, path, times, 0)) return reply(request, -1);
    }
    on_getattr(request, id, file);
}

static void on_readlink(fuse_req_t request, fuse_ino_t id) {
    char target[PATH_MAX + 1] = {0};
    if (readlinkat(nodes[id].fd, "", target, PATH_MAX) < 0) return reply(request, -1);
    fuse_reply_readlink(request, target);
}

static void on_mkdir(fuse_req_t request, fuse_ino_t parent, const char *name, mode_t mode) {
    // A directory takes a block on ext4, but none on tmpfs.
    struct statvfs volume;
    if (fstatvfs(nodes[parent].fd, &volume) == 0 && volume.f_bavail == 0) return (void)fuse_reply_err(request, ENOSPC);
    reply_entry(request, mkdirat(AT(parent, name), mode), parent, name);
}

static void on_symlink(fuse_req_t request, const char *target, fuse_ino_t parent, const char *name) {
    reply_entry(request, symlinkat(target, AT(parent, name)), parent, name);
}

static void on_link(fuse_req_t request, fuse_ino_t id, fuse_ino_t parent, const char *name) {
    reply_entry(request, linkat(nodes[id].fd, "", AT(parent, name), AT_EMPTY_PATH), parent, name);
}

static void on_unlink(fuse_req_t request, fuse_ino_t parent, const char *name) {
    fuse_ino_t id = id_of(parent, name);
    reply(request, unlinkat(AT(parent, name), 0));
    close_if_unused(id);
}

static void on_rmdir(fuse_req_t request, fuse_ino_t parent, const char *name) {
    reply(request, unlinkat(AT(parent, name), AT_REMOVEDIR));
}

static void on_rename(fuse_req_t request, fuse_ino_t from, const char *name, fuse_ino_t to, const char *new_name,
                      unsigned flags) {
    fuse_ino_t replaced = id_of(to, new_name);
    reply(request, renameat2(AT(from, name), AT(to, new_name), flags));
    close_if_unused(replaced);
}

static void opened(fuse_ino_t id, int fd, struct fuse_file_info *file) {
    nodes[id].opens++;
    file->fh = fd;
    file->keep_cache = true;
    file->direct_io = refuses_shared_mappings;
}

static void on_open(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *file) {
    int fd = open(path_of(nodes[id].fd), O_RDWR);
    if (fd < 0) return (void)fuse_reply_err(request, ESTALE);
    opened(id, fd, file);
    fuse_reply_open(request, file);
}

static void on_create(fuse_req_t request, fuse_ino_t parent, const char *name, mode_t mode, struct fuse_file_info *file) {
    struct fuse_entry_param entry;
    int fd = openat(AT(parent, name), O_RDWR | O_CREAT | (file->flags & (O_EXCL | O_TRUNC)), mode);
    if (fd < 0) return reply(request, -1);
    require(find(parent, name, &entry), "find a new file");
    opened(entry.ino, fd, file);
    fuse_reply_create(request, &entry, file);
}

static void on_opendir(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *file) {
    int fd = openat(nodes[id].fd, ".", O_RDONLY);
    if (fd < 0) return reply(request, -1);
    nodes[id].opens++;
    file->fh = fd;
    fuse_reply_open(request, file);
}

static void on_release(fuse_req_t request, fuse_ino_t id, struct fuse_file_info *file) {
    close(file->fh);
    nodes[id].opens--;
    close_if_unused(id);
    fuse_reply_err(request, 0);
}

static void on_readdir(fuse_req_t request, fuse_ino_t id, size_t size, off_t offset, struct fuse_file_info *file) {
    _Alignas(struct dirent64) char entries[BLOCK];
    char response[BLOCK];
    size_t used = 0, limit = size < BLOCK ? size : BLOCK;
    ssize_t bytes = lseek(file->fh, offset, SEEK_SET) < 0 ? -1 : getdents64(file->fh, entries, sizeof entries);
    if (bytes < 0) return reply(request, -1);
    for (struct dirent64 *entry = (void *)entries; (char *)entry < entries + bytes; entry = (void *)entry + entry->d_reclen) {
        struct stat status = {.st_ino = entry->d_ino, .st_mode = DTTOIF(entry->d_type)};
        size_t needed = fuse_add_direntry(request, response + used, limit - used, entry->d_name, &status, entry->d_off);
        if (used + needed > limit) break;
        used += needed;
    }
    fuse_reply_buf(request, response, used);
}

static void on_read(fuse_req_t request, fuse_ino_t id, size_t size, off_t offset, struct fuse_file_info *file) {
    char *buffer = malloc(size);
    require(buffer, "allocate a buffer");
    ssize_t bytes = pread(file->fh, buffer, size, offset);
    if (bytes < 0 || fails(READ, id, file->fh, offset, offset + bytes)) {
        reply(request, -1);
    } else {
        read_bytes += bytes;
        fuse_reply_buf(request, buffer, bytes);
    }
    free(buffer);
}

static void on_write(fuse_req_t request, fuse_ino_t id, const char *data, size_t size, off_t offset,
                     struct fuse_file_info *file) {
    struct stat status;
    if (fails(WRITE, id, file->fh, offset, offset + size)) return reply(request, -1);
    ssize_t bytes = pwrite(file->fh, data, size, offset);
    if (bytes < 0 || fstat(file->fh, &status)) return reply(request, -1);
    replace_blocks(id, offset, offset + bytes == status.st_size ? INT64_MAX : offset + bytes);
    fuse_reply_write(request, bytes);
}

static void on_fsync(fuse_req_t request, fuse_ino_t id, int data_only, struct fuse_file_info *file) {
    reply(request, fails(SYNC, id, file->fh, 0, INT64_MAX) ? -1 : 0);
}

static void on_fallocate(fuse_req_t request, fuse_ino_t id, int mode, off_t offset, off_t bytes, struct fuse_file_info *file) {
    // tmpfs lacks ZERO_RANGE, which is a hole that is allocated again.
    if (mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE)) {
        if (fallocate(file->fh, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, bytes)) return reply(request, -1);
        replace_blocks(id, offset, offset + bytes);
    }
    reply(request, mode & FALLOC_FL_PUNCH_HOLE ? 0 : fallocate(file->fh, mode & FALLOC_FL_KEEP_SIZE, offset, bytes));
}

static void on_lseek(fuse_req_t request, fuse_ino_t id, off_t offset, int whence, struct fuse_file_info *file) {
    off_t position = lseek(file->fh, offset, whence);
    if (position < 0) return reply(request, -1);
    fuse_reply_lseek(request, position);
}

static void on_statfs(fuse_req_t request, fuse_ino_t id) {
    struct statvfs volume;
    if (fstatvfs(nodes[FUSE_ROOT_ID].fd, &volume)) return reply(request, -1);
    // The tmpfs is smaller by the space that another program has supposedly taken.
    volume.f_blocks = capacity_bytes / volume.f_frsize;
    fuse_reply_statfs(request, &volume);
}

// The kernel handles locks by itself. Without `flush`, closing a file does not wait for a disk that hangs.
const struct fuse_lowlevel_ops OPERATIONS = {
    .init = on_init,         .lookup = on_lookup,     .forget = on_forget,       .getattr = on_getattr,
    .setattr = on_setattr,   .readlink = on_readlink, .mkdir = on_mkdir,         .symlink = on_symlink,
    .link = on_link,         .unlink = on_unlink,     .rmdir = on_rmdir,         .rename = on_rename,
    .open = on_open,         .create = on_create,     .opendir = on_opendir,     .release = on_release,
    .releasedir = on_release, .readdir = on_readdir,  .read = on_read,           .write = on_write,
    .fsync = on_fsync,       .fsyncdir = on_fsync,    .fallocate = on_fallocate, .lseek = on_lseek,
    .statfs = on_statfs,
};
