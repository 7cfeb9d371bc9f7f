/* What the parser kernels share (logql/stages/fields.py): the lines that they read, the
 * table of label names, and the cells that they write. A cell is one value of one name
 * in one row. Cells are written in the order of the text. */
#ifndef FIELDS_H
#define FIELDS_H

#include "json.h"

/* `_ERROR_DETAILS` in logql/stages/fields.py lists the error messages in the same order. */
enum error {
    OK,
    NOT_JSON,
    NOT_OBJECT,
    OPEN_OBJECT,
    OPEN_ARRAY,
    OPEN_STRING,
    MALFORMED,
    UNKNOWN_VALUE,
    BAD_ESCAPE,
    UNEXPECTED_EQUALS,
    UNEXPECTED_QUOTE,
    OPEN_QUOTE,
    BAD_QUOTED,
    BAD_KEY,
    NO_MATCH,
};

/* A step of a JSON path or of a pattern: a string, a number, or the end of the list. */
struct step {
    enum { END, STRING, NUMBER } kind;
    u32 number; /* for a STRING step, the string's offset in `step_text` */
    u32 size;
};

struct name {
    u32 start, size; /* in `name_text` */
    u32 cell;        /* the index of the last cell with this name, or NONE */
};

struct totals { u32 cells, value_bytes, names, name_bytes, is_full; };

/* The arguments of every parser kernel. */
struct extraction {
    const struct view *line;
    u32 rows, first_row;
    const u8 *text; /* the buffer that the views in `line` point into */
    const u8 *given_names; /* the requested names, each ending with a zero byte */
    u32 given_count;
    const struct step *steps;
    const u8 *step_text;

    u32 adds_names;  /* also extract names that were not given */
    u32 stops_early; /* stop parsing a line once all given names were found */
    u32 last_wins;   /* if a name repeats in a line, keep its last value, not its first */
    u32 is_strict, keeps_empty;
    u32 has_marks; /* the lines are shapes, see shapes.h */

    u32 names_max, name_bytes_max, hash_seed; /* `names_max` is a power of two */
    u32 buffer;                               /* the buffer index of `value_text` in views */
    u32 *slot;                                /* a hash table of 2 * names_max slots */
    struct name *name;
    u8 *path; /* the name that is being built; as long as a line */

    u8 *name_text; /* all names, in the format of `given_names` */
    u32 *cell_row, *cell_name;
    struct view *cell_value;
    u8 *value_text;
    u8 *error;
    u32 *error_at; /* logfmt only: the position of the error in its line */
    struct totals *totals;
};

enum { NONE = -1u, REPLACEMENT_START = 0xEF, MARK = 0xF4 };

/* The state of the current kernel call; static, so that no register is needed to point to it. */
static struct extraction job;
static struct totals total;
static u64 name_sizes;      /* bit (n % 64) is set if a wanted name may have n bytes */
static u32 row, first_cell; /* the current row, and its first cell */

/* ---- Searching within a line. Nothing at or after `end` is ever a result. */

static inline u32 size_of(struct span span) { return span.end - span.at; }

static inline u32 bits_of(v128_t matches) { return wasm_i8x16_bitmask(matches); }

static inline const u8 *earlier(const u8 *a, const u8 *b) { return a < b ? a : b; }

/* Find the first byte that equals `a` or `b`; return `end` if there is none. */
static inline const u8 *find_either(const u8 *at, const u8 *end, u8 a, u8 b) {
    for (; at < end; at += STEP) {
        u32 found = bits_of(equal(at, all(a)) | equal(at, all(b)));
        if (found)
            return earlier(at + __builtin_ctz(found), end);
    }
    return end;
}

/* The closing quote of the string whose content starts at `at`, or `end`. */
static inline const u8 *closing_quote(const u8 *at, const u8 *end) {
    for (;; at += 2) {
        at = find_either(at, end, '"', '\\');
        if (at == end || *at == '"')
            return at;
    }
}

static inline bool same_bytes(const u8 *a, const u8 *b, u32 size) {
    for (u32 i = 0; i < size; i += STEP) {
        u32 different = bits_of(wasm_i8x16_ne(wasm_v128_load(a + i), wasm_v128_load(b + i)));
        if (different)
            return i + __builtin_ctz(different) >= size;
    }
    return true;
}

/* Whether U+FFFD, the replacement character for invalid UTF-8, starts at `at`. */
static inline bool is_replacement(const u8 *at) {
    return at[0] == REPLACEMENT_START && at[1] == 0xBF && at[2] == 0xBD;
}

static inline const u8 *find_replacement(const u8 *at, const u8 *end) {
    for (;; at++) {
        at = find_either(at, end, REPLACEMENT_START, REPLACEMENT_START);
        if (at == end || is_replacement(at))
            return at;
    }
}

/* ---- Converting keys to label names. */

static inline bool is_digit(u8 byte) { return byte >= '0' && byte <= '9'; }

static inline bool is_continuation(u8 byte) { return (byte & 0xC0) == 0x80; }

/* Whether the character that starts here is white space in Unicode. */
static inline bool is_white_space(const u8 *at) {
    if (at[0] < 0x80)
        return at[0] == ' ' || (at[0] >= '\t' && at[0] <= '\r');
    if (at[0] < 0xE0)
        return at[0] == 0xC2 && (at[1] == 0x85 || at[1] == 0xA0);
    u32 code = (at[0] & 0x1F) << 12 | (at[1] & 0x3F) << 6 | (at[2] & 0x3F);
    return code == 0x1680 || (code >= 0x2000 && code <= 0x200A) || code == 0x2028
        || code == 0x2029 || code == 0x202F || code == 0x205F || code == 0x3000;
}

/* Copy a key, trimming white space and keeping only the first byte of each UTF-8 character. */
static inline struct span narrowed(u8 *to, struct span key) {
    struct span narrow = {to, to};
    for (const u8 *at = key.at; at < key.end; at++) {
        bool is_space = !is_continuation(*at) && is_white_space(at);
        if (is_continuation(*at) || (is_space && to == narrow.at))
            continue;
        *to++ = *at;
        if (!is_space)
            narrow.end = to;
    }
    return narrow;
}

/* Return the first byte that is not plain, or `end`. Plain means printable ASCII other than space,
 * `"` and `extra`. Nearly all keys consist of plain bytes only. */
static inline const u8 *plain_end(const u8 *at, const u8 *end, u8 extra) {
    for (; at < end; at += STEP) {
        v128_t low_or_high = wasm_i8x16_lt(wasm_v128_load(at), all('!'));
        u32 found = bits_of(low_or_high | equal(at, all('"')) | equal(at, all(extra)));
        if (found)
            return earlier(at + __builtin_ctz(found), end);
    }
    return end;
}

/* Scratch space for decoding a non-plain key: after `path_end`, leaving room for a separator. */
static inline u8 *key_scratch(u8 *path_end) { return path_end + 2 * STEP; }

/* A `_` separates nested keys, and is prepended to a name that would start with a digit. */
static inline bool needs_underscore(const u8 *path_end, struct span key) {
    return size_of(key) && (path_end != job.path || is_digit(*key.at));
}

/* Append a key to `job.path`, which ends at `to`; return the new end. The key must be plain (see
 * `plain_end`) or a result of `narrowed`. Characters other than letters and digits become `_`. */
static inline u8 *append_key(u8 *to, struct span key) {
    if (needs_underscore(to, key))
        *to++ = '_';
    for (u32 i = 0; i < size_of(key); i += STEP) {
        v128_t bytes = wasm_v128_load(key.at + i);
        v128_t letters = wasm_u8x16_lt(wasm_i8x16_sub(bytes | all(0x20), all('a')), all(26));
        v128_t digits = wasm_u8x16_lt(wasm_i8x16_sub(bytes, all('0')), all(10));
        wasm_v128_store(to + i, wasm_v128_bitselect(bytes, all('_'), letters | digits));
    }
    return to + size_of(key);
}

/* ---- The table of names. */

static inline u32 hash_of(const u8 *text, u32 size) {
    u64 hash = job.hash_seed;
    for (u32 i = 0; i < size; i += sizeof hash) {
        u64 word;
        __builtin_memcpy(&word, text + i, sizeof word);
        if (size - i < sizeof word)
            word <<= 8 * (sizeof word - (size - i));
        hash = (hash ^ hash >> 32 ^ word) * 0x9E3779B97F4A7C15u;
    }
    return (hash ^ hash >> 32) * 0x9E3779B97F4A7C15u >> 32;
}

/* Return the name's hash table slot; for an unknown name, the empty slot (NONE) to fill. */
static inline u32 *slot_of(const u8 *text, u32 size) {
    for (u32 i = hash_of(text, size);; i++) {
        u32 *slot = &job.slot[i & (2 * job.names_max - 1)];
        if (*slot == NONE)
            return slot;
        const struct name *name = &job.name[*slot];
        if (name->size == size && same_bytes(job.name_text + name->start, text, size))
            return slot;
    }
}

/* If the table is full, set `is_full`; the caller then reruns the kernel with a larger table. */
static void add_name(u32 *slot, const u8 *text, u32 size) {
    if (total.names == job.names_max || total.name_bytes + size >= job.name_bytes_max) {
        total.is_full = true;
        return;
    }
    *copy(job.name_text + total.name_bytes, text, size) = 0;
    job.name[total.names] = (struct name){total.name_bytes, size, NONE};
    *slot = total.names++;
    total.name_bytes += size + 1;
    name_sizes |= 1ull << size % 64;
}

static inline bool is_in_row(u32 name) {
    return job.name[name].cell - first_cell < total.cells - first_cell;
}

/* Return the index of the label name for `key`, whose parent object's path is `job.path` up to
 * `path_end`. Return NONE if the current row needs no value for that label. */
__attribute__((always_inline)) static inline u32 wanted_name(u8 *path_end, struct span key) {
    u32 size = path_end - job.path + needs_underscore(path_end, key) + size_of(key);
    if (!(name_sizes >> size % 64 & 1) || !size)
        return NONE;
    append_key(path_end, key);
    u32 *slot = slot_of(job.path, size);
    if (*slot == NONE && job.adds_names)
        add_name(slot, job.path, size);
    return *slot == NONE || (!job.last_wins && is_in_row(*slot)) ? NONE : *slot;
}

/* ---- Cells. */

/* Where the next value is to be written. */
static inline u8 *value_start(void) { return job.value_text + total.value_bytes; }

/* Replace each U+FFFD of the next value by a space, as Loki does; return its new end. */
static inline u8 *without_replacements(u8 *end) {
    u8 *to = (u8 *)find_replacement(value_start(), end);
    for (const u8 *at = to; at < end; to++) {
        bool is_replaced = is_replacement(at);
        *to = is_replaced ? ' ' : *at;
        at += is_replaced ? 3 : 1;
    }
    return to;
}

/* Make a cell of the value that was written from `value_start()` to `end`. */
static inline void add_cell(u32 name, const u8 *end) {
    u32 size = end - value_start(), cell = total.cells;
    v128_t positions = wasm_u8x16_const(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15);
    v128_t head = wasm_v128_load(value_start()) & wasm_u8x16_lt(positions, all(least(size, STEP)));
    v128_t size_and_head = wasm_i32x4_shuffle(wasm_u32x4_splat(size), head, 0, 4, 5, 6);
    wasm_v128_store(&job.cell_value[cell], size_and_head);
    if (size > INLINE_BYTES) {
        job.cell_value[cell].buffer = job.buffer;
        job.cell_value[cell].start = total.value_bytes;
        total.value_bytes += size;
    }
    job.cell_row[cell] = job.first_row + row;
    job.cell_name[cell] = name;
    total.cells++;
}

/* Like `add_cell`, but if the row already has a cell with this name, overwrite its value. */
static inline void add_named_cell(u32 name, const u8 *end) {
    bool is_repeated = is_in_row(name);
    add_cell(name, end);
    if (is_repeated)
        job.cell_value[job.name[name].cell] = job.cell_value[--total.cells];
    else
        job.name[name].cell = total.cells - 1;
}

static inline u8 *copy_value(struct span value) {
    return copy(value_start(), value.at, size_of(value));
}

static inline bool is_row_complete(void) {
    return job.stops_early && total.cells - first_cell == job.given_count;
}

static inline void discard_row(void) {
    for (; total.cells > first_cell; total.cells--)
        job.name[job.cell_name[total.cells - 1]].cell = NONE;
}

/* ---- Outlines (shaping/outlines.py). Each line's outline is its cell of the first name. */

static inline enum error add_outline(const u8 *end) {
    add_cell(0, end);
    return OK;
}

static inline enum error keep_whole(struct span line) {
    add_cell(0, copy_value(line));
    return NO_MATCH;
}

static inline bool is_no_object(struct span line) {
    return size_of(line) && *line.at > ' ' && *line.at != '{';
}

/* Begin the outline of a line that is no object. `| logfmt` finds nothing in this byte, and
 * `| json` what it finds in the line: expressions accept a line that begins like other JSON. */
static inline u8 *begin_outline(struct span line) {
    *value_start() = *line.at == '[' || *line.at == '"' ? '"' : '=';
    return value_start() + 1;
}

/* Run a parser on each line. */
__attribute__((always_inline)) static inline void
for_each_line(const struct extraction *given, enum error parse(struct span line)) {
    job = *given;
    total = (struct totals){0};
    name_sizes = job.adds_names ? ~0ull : 0;
    __builtin_memset(job.slot, 0xFF, 2 * job.names_max * sizeof *job.slot);
    for (const u8 *at = job.given_names; total.names < job.given_count && !total.is_full;) {
        u32 size = 0;
        while (at[size])
            size++;
        add_name(slot_of(at, size), at, size);
        at += size + 1;
    }
    for (row = 0; row < job.rows && !total.is_full; row++) {
        const struct view *view = &job.line[row];
        const u8 *at = view->size > INLINE_BYTES ? job.text + view->start : view->text;
        first_cell = total.cells;
        job.error[row] = parse((struct span){at, at + view->size});
    }
    *job.totals = total;
}

#endif
