// What the parts of the server share. One mutex in main.c guards all of it.
#define _GNU_SOURCE
#define _FILE_OFFSET_BITS 64
#define FUSE_USE_VERSION 31
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse3/fuse_lowlevel.h>
#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BLOCK = 4096 };
enum operation { READ, WRITE, SYNC };
// The values of `times` that are not counts.
enum { ALWAYS = -1, UNTIL_OVERWRITTEN = -2 };

// Fails an operation on one block of the file `id`, or, if that is 0, on the files whose paths match `pattern`.
struct rule {
    struct rule *next;
    enum operation operation;
    fuse_ino_t id;
    off_t block;
    long times;
    int error;
    char pattern[256];
};

// main.c
void require(bool holds, const char *operation);

// files.c
extern const struct fuse_lowlevel_ops OPERATIONS;
extern bool ignores_case, refuses_shared_mappings;
extern uint64_t capacity_bytes, read_bytes;
const char *path_of(int fd);
void remember(fuse_ino_t id, int fd);
size_t node_ids(void);

// rules.c
extern uint64_t failures;
void add_rule(struct rule rule);
void remove_rules(bool also_of_blocks);
bool fails(enum operation operation, fuse_ino_t id, int fd, off_t start, off_t end);
void replace_blocks(fuse_ino_t id, off_t start, off_t end);
