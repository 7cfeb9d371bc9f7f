/* Turn lines into distinct shapes and the values of their variables (shaping/masking.py). */
#include "shape_variables.h"

/* ---- Sets of tagged strings. */

struct entry { const u8 *at; u32 size, tag, count; };

struct set {
    u32 capacity; /* a power of two */
    u32 *slot;    /* 2 * capacity */
    struct entry *entry;
    u32 count;
};

enum { PROBES_MAX = 128 };

static void clear(struct set *set) {
    __builtin_memset(set->slot, 0xFF, 2 * set->capacity * sizeof *set->slot);
}

/* Like `hash_of`, but several times as fast for whole lines. */
static inline u32 long_hash_of(struct span text) {
    u64 lanes[4] = {0}, word;
    for (; size_of(text) > sizeof lanes; text.at += sizeof lanes)
        for (u32 i = 0; i < 4; i++) {
            __builtin_memcpy(&word, text.at + i * sizeof word, sizeof word);
            lanes[i] = (__builtin_rotateleft64(lanes[i], 29) ^ word) * 0x9E3779B97F4A7C15u;
        }
    word = lanes[0] + 3 * lanes[1] + 5 * lanes[2] + 7 * lanes[3];
    return hash_of(text.at, size_of(text)) ^ word ^ word >> 32;
}

/* Count a string, and return its number; NONE if there is no room. The string is not copied. */
static inline u32 counted(struct set *set, u32 tag, struct span text) {
    u32 size = size_of(text), hash = mixed(long_hash_of(text), tag);
    for (u32 probe = 0; probe < PROBES_MAX; probe++) {
        u32 *slot = &set->slot[(hash + probe) & (2 * set->capacity - 1)];
        if (*slot == NONE) {
            if (set->count == set->capacity)
                break;
            set->entry[set->count] = (struct entry){text.at, size, tag, 1};
            return *slot = set->count++;
        }
        struct entry *entry = &set->entry[*slot];
        if (entry->tag == tag && entry->size == size && same_bytes(entry->at, text.at, size)) {
            entry->count++;
            return *slot;
        }
    }
    return NONE;
}

/* ---- Counting how often each part occurs, by key, with its numbers masked. */

struct survey {
    struct strings lines;
    const bool *is_text; /* all false */
    struct set parts;
    u8 *scratch; /* as large as the lines */
    u32 *count;
};

static struct set parts;
static void count_part(u32 key, struct span masked) { counted(&parts, key, masked); }

KERNEL(survey_parts, struct survey)(struct survey *s) {
    parts = s->parts;
    clear(&parts);
    walk = (struct walk){s->is_text, count_part, .to = s->scratch};
    for (u32 i = 0; i < s->lines.count; i++)
        shape_of(string_at(&s->lines, i), walk.to);
    *s->count = parts.count;
}

/* ---- Masking. */

/* A variable with one value in this many lines of a shape, and no other, becomes fixed text. */
enum { CONSTANT_ROWS_MIN = 4 };

struct shape { u32 first, count, rows; }; /* its places, and how many rows were collected */

/* A variable of a shape. Unless it is constant, it becomes a slot. */
struct place {
    struct span first; /* in the shape's first line */
    u32 varies, column;
    u32 start; /* of its rows in `masking.value` */
};

/* Slots with the same name and preceding word. Strings are offsets into the lines. */
struct column {
    struct alphabet alphabet;
    u32 name, name_size, word, word_size;
    u32 value_bytes; /* of its distinct values; NONE if they were not all collected */
    u32 values;
    v128_t seen; /* for `among`: the ASCII bytes of its values */
};

struct masking {
    struct strings lines;
    const bool *is_text;
    const u64 *class_of;
    u32 shapes_max, shape_bytes_max, variables_max, column_bytes_max;
    struct set shapes, columns, values;
    u8 *scratch; /* as large as the lines */
    struct shape *shape;
    struct place *place;
    struct span *span; /* the variables of all lines */
    u32 *code;         /* the shape of each line, or NONE */
    u8 *text;
    i64 *offset;
    struct { u32 column, rows; } *slot;
    struct column *column;
    u32 *value; /* for each slot and each of its rows: a number in `values` */
    struct { u32 shapes, slots, columns, values; } *totals; /* all 0 if a limit was exceeded */
};

static struct masking m;

static void add_shape(u32 code) {
    u32 first = code ? m.shape[code - 1].first + m.shape[code - 1].count : 0;
    m.shape[code] = (struct shape){first, walk.count, 0};
    for (u32 i = 0; i < walk.count; i++)
        m.place[first + i] = (struct place){.first = variable[i]};
}

/* Give each line a code; return whether the shapes are within their limits. */
static bool find_shapes(void) {
    u8 *to = m.scratch;
    for (u32 i = 0, spans = 0; i < m.lines.count; i++) {
        struct span line = string_at(&m.lines, i), shape = shape_of(line, to);
        u32 known = m.shapes.count;
        bool is_maskable = spans + walk.count <= m.variables_max && !may_spell_mark(line);
        u32 code = m.code[i] = is_maskable ? counted(&m.shapes, 0, shape) : NONE;
        if (code == NONE)
            continue;
        if (code == known) {
            to = walk.to;
            if (code == m.shapes_max || (u32)(to - m.scratch) > m.shape_bytes_max)
                return false;
            add_shape(code);
        }
        struct place *place = m.place + m.shape[code].first;
        for (u32 n = 0; n < walk.count; n++, place++) {
            struct span value = m.span[spans++] = variable[n], first = place->first;
            place->varies = place->varies || size_of(value) != size_of(first)
                || !same_bytes(value.at, first.at, size_of(first));
        }
    }
    return true;
}

/* The last word of some fixed text. A unit directly after a variable does not count. */
static struct span last_word(struct span fixed, bool follows_variable) {
    const u8 *end = fixed.end;
    while (end > fixed.at && !is_letter(end[-1]))
        end--;
    const u8 *at = end;
    while (at > fixed.at && (is_letter(at[-1]) || at[-1] == '_'))
        at--;
    return (struct span){at, at == fixed.at && follows_variable ? at : end};
}

/* The name of the last field that begins in some fixed text; `earlier` if none does. */
static struct span last_name(struct span fixed, struct span earlier) {
    for (const u8 *at = fixed.end; at-- > fixed.at;) {
        if (*at != '=' && *at != '"')
            continue;
        struct span name = name_before(fixed, at);
        if (size_of(name) || *at == '=')
            return name;
    }
    return earlier;
}

/* If there are too many columns, the last one takes all further slots. */
static u32 column_of(struct span name, struct span word, u32 position) {
    u32 known = m.columns.count;
    u32 number = counted(&m.columns, mixed(hash_of(word.at, size_of(word)), position), name);
    if (number == known)
        m.column[number] = (struct column){
            .name = size_of(name) ? name.at - m.lines.text : 0, .name_size = size_of(name),
            .word = size_of(word) ? word.at - m.lines.text : 0, .word_size = size_of(word)};
    return number == NONE ? known - 1 : number;
}

enum { POSITIONS_MAX = 16 }; /* later numbers of a list share a column */

/* Write a shape with its constants, and add its slots; `start` counts their rows. */
static u8 *write_shape(u32 code, u8 *to, u32 *start) {
    struct entry entry = m.shapes.entry[code];
    const u8 *at = entry.at, *end = at + entry.size;
    struct place *place = m.place + m.shape[code].first;
    struct span name = {0}, word = {0};
    u32 position = 0;
    for (const u8 *mark; (mark = next_mark(at, end)) < end; at = mark + 1, place++) {
        struct span value = place->first;
        struct span fixed = {value.at - (mark - at), value.at};
        struct span own = last_word(fixed, at > entry.at);
        name = last_name(fixed, name);
        position = size_of(own) ? 0 : least(position + 1, POSITIONS_MAX);
        word = size_of(own) ? own : word;
        to = copy(to, at, mark - at);
        if (!(place->varies |= entry.count < CONSTANT_ROWS_MIN)) {
            to = copy(to, value.at, size_of(value));
            continue;
        }
        *to++ = MARK;
        u8 before = mark > at ? mark[-1] : 0;
        place->column = column_of(name, word, position << 8 | before);
        place->start = *start;
        *start += entry.count;
        m.slot[m.totals->slots].column = place->column;
        m.slot[m.totals->slots++].rows = entry.count;
    }
    return copy(to, at, end - at);
}

static inline const u8 *first_unseen(v128_t seen, struct span value) {
    for (const u8 *at = value.at; at < value.end; at += STEP) {
        u32 found = bits_of(wasm_i8x16_eq(among(at, seen), all(0)));
        if (found)
            return at + __builtin_ctz(found);
    }
    return value.end;
}

static inline u32 add_value(u32 number, struct span value) {
    struct column *column = &m.column[number];
    u32 known = m.values.count;
    u32 found = column->value_bytes > m.column_bytes_max ? NONE : counted(&m.values, number, value);
    if (found < known)
        return found;
    column->value_bytes = found == NONE ? NONE : column->value_bytes + size_of(value);
    column->values++;
    for (const u8 *at = first_unseen(column->seen, value); at < value.end; at++) {
        column->alphabet.any |= m.class_of[*at];
        ((u8 *)&column->seen)[*at % 16] |= 1 << *at / 16;
    }
    column->alphabet.first |= m.class_of[*value.at];
    column->alphabet.last |= m.class_of[value.end[-1]];
    return found;
}

static void collect_values(void) {
    const struct span *span = m.span;
    for (u32 i = 0; i < m.lines.count; i++) {
        if (m.code[i] == NONE)
            continue;
        struct shape *shape = &m.shape[m.code[i]];
        const struct place *place = m.place + shape->first;
        for (u32 n = 0; n < shape->count; n++, place++, span++)
            if (place->varies)
                m.value[place->start + shape->rows] = add_value(place->column, *span);
        shape->rows++;
    }
    for (u32 i = 0; i < m.values.count; i++) /* the caller needs offsets, not addresses */
        m.values.entry[i].at -= (uintptr_t)m.lines.text;
}

KERNEL(mask_lines, struct masking)(struct masking *given) {
    m = *given;
    walk = (struct walk){.is_text = m.is_text};
    __builtin_memset(m.totals, 0, sizeof *m.totals);
    clear(&m.shapes);
    if (!find_shapes())
        return;
    clear(&m.columns);
    clear(&m.values);
    m.offset[0] = 0;
    for (u32 code = 0, start = 0; code < m.shapes.count; code++)
        m.offset[code + 1] = write_shape(code, m.text + m.offset[code], &start) - m.text;
    collect_values();
    m.totals->shapes = m.shapes.count;
    m.totals->columns = m.columns.count;
    m.totals->values = m.values.count;
}
