// The rules that make reads, writes and syncs fail.
#include "server.h"

#include <fnmatch.h>

static struct rule *rules;
uint64_t failures;

void add_rule(struct rule rule) {
    rule.next = rules;
    rules = malloc(sizeof rule);
    require(rules, "add a rule");
    *rules = rule;
}

void remove_rules(bool also_of_blocks) {
    for (struct rule **link = &rules, *rule; (rule = *link);) {
        if (rule->id && rule->times && !also_of_blocks) {
            link = &rule->next;
        } else {
            *link = rule->next;
            free(rule);
        }
    }
}

static bool matches(const char *pattern, int fd) {
    // The tmpfs is mounted nowhere, so its paths begin at its own root.
    char path[PATH_MAX + 1] = {0};
    return readlink(path_of(fd), path, PATH_MAX) > 0 && fnmatch(pattern, path + 1, 0) == 0;
}

// Sets `errno` if the operation on the bytes from `start` to `end` must fail.
bool fails(enum operation operation, fuse_ino_t id, int fd, off_t start, off_t end) {
    for (struct rule *rule = rules; rule; rule = rule->next) {
        if (rule->operation != operation || !rule->times || start == end) continue;
        bool has_block = rule->id == id && start < (rule->block + 1) * BLOCK && rule->block * BLOCK < end;
        if (rule->id ? !has_block : !matches(rule->pattern, fd)) continue;
        if (rule->times > 0) rule->times--;
        failures++;
        errno = rule->error;
        return true;
    }
    return false;
}

// The blocks that lie wholly between `start` and `end` were overwritten or freed.
void replace_blocks(fuse_ino_t id, off_t start, off_t end) {
    for (struct rule *rule = rules; rule; rule = rule->next) {
        bool is_inside = start <= rule->block * BLOCK && (rule->block + 1) * BLOCK <= end;
        if (rule->id == id && rule->times == UNTIL_OVERWRITTEN && is_inside) rule->times = 0;
    }
}
