/* What the kernels of shapes share (shapes/). A shape is a line in which marks stand for the
 * variables. In a pack, a mark is the byte MARK. In memory, it is the character U+100000 + n for
 * the shape's nth variable, which also begins with that byte. */
#ifndef SHAPES_H
#define SHAPES_H
#include "fields.h"

enum { MARK_BYTES = 4, VARIABLES_MAX = 4096 };

/* The classes of a variable's bytes, with one bit for each class (shapes/alphabets.py). */
struct alphabet { u64 any, first, last; };

/* Strings in Arrow's layout; `text` begins at the first offset. */
struct strings {
    const u8 *text;
    const i64 *offset;
    u32 count;
};

/* The texts of `shapes.texts.Shapes`. The nth variable of text i has the slot first_slot[i] + n. */
struct shapes {
    struct strings texts;
    const u32 *first_slot;
};

/* The first arguments of every rule: shapes, and where to record that a variable matters. */
struct rule {
    struct shapes shapes;
    const u32 *slot_alphabet;
    u32 slots;
    const struct alphabet *alphabet;
    const bool *is_stored; /* for each alphabet */
    const u64 *class_of;   /* for each byte */
    bool *matters;         /* for each slot */
    u8 *verdict;           /* for each text: 0, or these bits */
};

enum { NEEDS_VALUES = 1, NEEDS_LINES = 2 };

static inline struct span string_at(const struct strings *strings, u32 i) {
    const i64 *offset = strings->offset;
    const u8 *at = strings->text + (offset[i] - offset[0]);
    return (struct span){at, at + (offset[i + 1] - offset[i])};
}

static inline const u8 *next_mark(const u8 *at, const u8 *end) {
    return find_either(at, end, MARK, MARK);
}

static inline u32 slot_at(const struct shapes *shapes, u32 text, const u8 *mark) {
    return shapes->first_slot[text] + ((mark[2] & 0x3F) << 6 | (mark[3] & 0x3F));
}

static inline void begin_rule(const struct rule *rule) {
    __builtin_memset(rule->matters, 0, rule->slots);
    __builtin_memset(rule->verdict, 0, rule->shapes.texts.count);
}

static inline u32 alphabet_at(const struct rule *rule, u32 text, const u8 *mark) {
    return rule->slot_alphabet[slot_at(&rule->shapes, text, mark)];
}

/* Record that the value of a variable may change the result for a text. */
static inline void doubt(const struct rule *rule, u32 text, const u8 *mark) {
    bool is_stored = rule->is_stored[alphabet_at(rule, text, mark)];
    rule->matters[slot_at(&rule->shapes, text, mark)] |= is_stored;
    rule->verdict[text] |= is_stored ? NEEDS_VALUES : NEEDS_LINES;
}

/* For each of the next bytes, the bits that both tables have for its lower and its upper half. */
static inline v128_t by_halves(const u8 *at, v128_t lower, v128_t upper) {
    v128_t bytes = wasm_v128_load(at);
    return wasm_i8x16_swizzle(lower, bytes & all(15))
        & wasm_i8x16_swizzle(upper, wasm_u8x16_shr(bytes, 4));
}

/* Not 0 for those of the next bytes that are in a set. Its byte i has bit n for 16 * n + i. */
static inline v128_t among(const u8 *at, v128_t set) {
    v128_t bit = wasm_u8x16_const(1, 2, 4, 8, 16, 32, 64, 128, 0, 0, 0, 0, 0, 0, 0, 0);
    return by_halves(at, set, bit);
}

static inline u32 mixed(u32 hash, u32 more) {
    return (((u64)hash << 32 | more) ^ hash) * 0x9E3779B97F4A7C15u >> 32;
}

#endif
