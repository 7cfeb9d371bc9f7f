/* Number the marks of stored shapes (shapes/block.py), and fill in values (shapes/texts.py). */
#include "shapes.h"

struct numbering {
    struct strings stored;
    u32 slots;
    u8 *text;
    i64 *offset;
    u32 *first_slot; /* one more than there are shapes; the last is NONE if there are too many */
};

KERNEL(number_marks, struct numbering)(struct numbering *given) {
    struct numbering n = *given;
    u8 *to = n.text;
    n.first_slot[n.stored.count] = NONE;
    n.offset[0] = n.first_slot[0] = 0;
    for (u32 i = 0; i < n.stored.count; i++) {
        struct span rest = string_at(&n.stored, i);
        u32 count = 0;
        for (const u8 *mark; (mark = next_mark(rest.at, rest.end)) < rest.end; rest.at = mark + 1) {
            if (count == VARIABLES_MAX || n.first_slot[i] + count == n.slots)
                return;
            to = write_utf8(copy(to, rest.at, mark - rest.at), 0x100000 + count++);
        }
        to = copy(to, rest.at, size_of(rest));
        n.offset[i + 1] = to - n.text;
        n.first_slot[i + 1] = n.first_slot[i] + count;
    }
}

struct filling {
    struct shapes shapes;
    const bool *is_filled; /* for each slot */
    const u32 *slot_start; /* in `value` */
    const u32 *value;      /* numbers of `values` */
    struct strings values;
    const u32 *code, *rank; /* of each row: its text, and its position among those of its shape */
    u32 rows, bytes_max, hash_seed;
    u32 table_size; /* a power of two, and greater than `rows` */
    u32 *table;
    u32 *first, *start; /* scratch: the `slot_start`s of text i begin at start[first[i]] */
    u32 *new_code, *first_row;
    u8 *text;
    i64 *offset;
    u32 *count; /* NONE if the texts exceed `bytes_max` */
};

static struct filling f;

static void list_slots(void) {
    u32 count = f.first[0] = 0;
    for (u32 i = 0; i < f.shapes.texts.count; f.first[++i] = count) {
        struct span text = string_at(&f.shapes.texts, i);
        for (const u8 *at = text.at; (at = next_mark(at, text.end)) < text.end; at++)
            if (f.is_filled[slot_at(&f.shapes, i, at)])
                f.start[count++] = f.slot_start[slot_at(&f.shapes, i, at)];
    }
}

static inline bool are_alike(u32 one, u32 other) {
    u32 code = f.code[one];
    bool is_same = code == f.code[other];
    for (u32 i = f.first[code]; is_same && i < f.first[code + 1]; i++)
        is_same = f.value[f.start[i] + f.rank[one]] == f.value[f.start[i] + f.rank[other]];
    return is_same;
}

static inline u8 *append(u8 *to, struct span text) {
    bool fits = to && to - f.text + size_of(text) <= f.bytes_max;
    return fits ? copy(to, text.at, size_of(text)) : NULL;
}

/* Write the text of a row; return its end, or NULL if it does not fit. */
static u8 *write_filled(u8 *to, u32 i) {
    struct span rest = string_at(&f.shapes.texts, f.code[i]);
    for (const u8 *at = rest.at; (at = next_mark(at, rest.end)) < rest.end; at += MARK_BYTES) {
        u32 slot = slot_at(&f.shapes, f.code[i], at);
        if (!f.is_filled[slot])
            continue;
        to = append(to, (struct span){rest.at, at});
        to = append(to, string_at(&f.values, f.value[f.slot_start[slot] + f.rank[i]]));
        rest.at = at + MARK_BYTES;
    }
    return append(to, rest);
}

/* Write one text for each distinct combination of a text and its values. */
KERNEL(fill_variables, struct filling)(struct filling *given) {
    f = *given;
    list_slots();
    __builtin_memset(f.table, 0xFF, f.table_size * sizeof *f.table);
    *f.count = NONE;
    u32 count = f.offset[0] = 0;
    for (u32 i = 0; i < f.rows; i++) {
        u32 code = f.code[i], hash = mixed(f.hash_seed, code), *found;
        for (u32 n = f.first[code]; n < f.first[code + 1]; n++)
            hash = mixed(hash, f.value[f.start[n] + f.rank[i]]);
        do
            found = &f.table[hash++ & (f.table_size - 1)];
        while (*found != NONE && !are_alike(i, f.first_row[*found]));
        if (*found == NONE) {
            u8 *end = write_filled(f.text + f.offset[count], i);
            if (!end)
                return;
            f.first_row[*found = count++] = i;
            f.offset[count] = end - f.text;
        }
        f.new_code[i] = *found;
    }
    *f.count = count;
}
