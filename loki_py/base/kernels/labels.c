/* Turn each row's labels into a hash or into a byte-string key; see logql/exec/label_keys.py. */
#include "bytes.h"

/* XXH64, as its specification defines it. */
static const u64 P1 = 0x9E3779B185EBCA87, P2 = 0xC2B2AE3D27D4EB4F, P3 = 0x165667B19E3779F9,
                 P4 = 0x85EBCA77C2B2AE63, P5 = 0x27D4EB2F165667C5;

static inline u64 rotated(u64 value, int by) { return __builtin_rotateleft64(value, by); }

static inline u64 word_at(const u8 *at) {
    u64 word;
    __builtin_memcpy(&word, at, sizeof word);
    return word;
}

static inline u64 mixed(u64 lane, u64 word) { return rotated(lane + word * P2, 31) * P1; }

static u64 xxh64(const u8 *at, u32 size, u64 seed) {
    const u8 *end = at + size;
    u64 hash = seed + P5;
    if (size >= 32) {
        u64 lane[4] = {seed + P1 + P2, seed + P2, seed, seed - P1};
        for (; end - at >= 32; at += 32)
            for (int i = 0; i < 4; i++)
                lane[i] = mixed(lane[i], word_at(at + 8 * i));
        hash = rotated(lane[0], 1) + rotated(lane[1], 7) + rotated(lane[2], 12) +
               rotated(lane[3], 18);
        for (int i = 0; i < 4; i++)
            hash = (hash ^ mixed(0, lane[i])) * P1 + P4;
    }
    hash += size;
    for (; end - at >= 8; at += 8)
        hash = rotated(hash ^ mixed(0, word_at(at)), 27) * P1 + P4;
    if (end - at >= 4) {
        hash = rotated(hash ^ (u32)word_at(at) * P1, 23) * P2 + P3;
        at += 4;
    }
    for (; at < end; at++)
        hash = rotated(hash ^ *at * P5, 11) * P1;
    hash = (hash ^ hash >> 33) * P2;
    hash = (hash ^ hash >> 29) * P3;
    return hash ^ hash >> 32;
}

/* Strings in Arrow's large_string layout; `bytes` begins at the first offset. */
struct strings {
    const u8 *bytes;
    const i64 *offset;
};

static inline const u8 *start_of(struct strings all, u32 i) {
    return all.bytes + (all.offset[i] - all.offset[0]);
}

static inline u32 size_of(struct strings all, u32 i) { return all.offset[i + 1] - all.offset[i]; }

struct string_hashes {
    u32 count;
    struct strings strings;
    u64 *hash;
};

KERNEL(hash_strings, struct string_hashes)(struct string_hashes *given) {
    struct string_hashes job = *given;
    for (u32 i = 0; i < job.count; i++)
        job.hash[i] = xxh64(start_of(job.strings, i), size_of(job.strings, i), 0);
}

/* A cell is one label of one row. */
struct cells {
    u32 rows, count;
    const u32 *row, *name;
    struct strings values;
};

struct row_hashes {
    struct cells cells;
    const u64 *seed; /* the hash seed of each label name */
    u64 *hash;       /* for each row, the sum of the hashes of its cells */
};

KERNEL(hash_cells, struct row_hashes)(struct row_hashes *given) {
    struct row_hashes job = *given;
    struct cells cells = job.cells;
    __builtin_memset(job.hash, 0, cells.rows * sizeof(u64));
    for (u32 i = 0; i < cells.count; i++)
        job.hash[cells.row[i]] +=
            xxh64(start_of(cells.values, i), size_of(cells.values, i), job.seed[cells.name[i]]);
}

struct row_keys {
    struct cells cells;
    struct strings names;
    const u32 *by_name; /* cell indices, sorted by label name */
    u32 *by_row, *next; /* scratch: `count` and `rows` + 1 elements */
    u8 *out;            /* the key of each row, followed by 0xff */
};

KERNEL(pack_cells, struct row_keys)(struct row_keys *given) {
    struct row_keys job = *given;
    struct cells cells = job.cells;
    __builtin_memset(job.next, 0, (cells.rows + 1) * sizeof(u32));
    for (u32 i = 0; i < cells.count; i++)
        job.next[cells.row[i] + 1]++;
    for (u32 row = 0; row < cells.rows; row++)
        job.next[row + 1] += job.next[row];
    for (u32 i = 0; i < cells.count; i++)
        job.by_row[job.next[cells.row[job.by_name[i]]]++] = job.by_name[i];
    u8 *to = job.out;
    for (u32 row = 0, i = 0; row < cells.rows; row++) {
        for (; i < job.next[row]; i++) {
            u32 cell = job.by_row[i], name = cells.name[cell];
            to = copy(to, start_of(job.names, name), size_of(job.names, name));
            *to++ = 0;
            to = copy(to, start_of(cells.values, cell), size_of(cells.values, cell));
            *to++ = 0;
        }
        *to++ = 0xff;
    }
}
