/* Detect the log level of each line, from a field or a word (distributor/levels.py).
 *
 * A line within braces is JSON: the first level key with a string value is used. In other
 * lines, a field `name=value` outside quotes is used; earlier names in the list take
 * precedence. If that gives no level, the first standalone level word is used. */
#include "json.h"

/* Words, each preceded by a size byte and a result byte (such as its level); size 0 ends them. */
typedef const u8 *words;

struct levels {
    const u8 *text;
    const i64 *line; /* count + 1 offsets; `text` begins at the first of them */
    u32 count, json_depth_max;
    words json_names, names, values, texts;
    const u8 *before, *behind; /* lookup tables: may a byte precede, or follow, a level word? */
    u8 *key; /* scratch space of the same size as `text` */
    u8 *code;
};

enum { UNKNOWN };

static inline u8 lower(u8 byte) { return byte >= 'A' && byte <= 'Z' ? byte | 0x20 : byte; }

static inline bool spells(const u8 *at, const u8 *word, u32 size, bool any_case) {
    for (u32 i = 0; i < size; i++)
        if ((any_case ? lower(at[i]) : at[i]) != word[i])
            return false;
    return true;
}

/* The list entry that equals the whole string, or NULL. */
static words find(words list, const u8 *at, ptrdiff_t size, bool any_case) {
    for (; *list; list += 2 + *list)
        if (*list == size && spells(at, list + 2, size, any_case))
            return list;
    return NULL;
}

static u8 level_of_value(const struct levels *levels, const u8 *at, const u8 *end) {
    words found = find(levels->values, at, end - at, true);
    return found ? found[1] : UNKNOWN;
}

static u64 json_name_sizes; /* bit (n % 64) is set if a level key has n bytes */

static bool is_level_key(const struct levels *levels, const u8 *at, const u8 *end) {
    u8 *to = levels->key;
    const u8 *behind = copy_text(at, &to);
    return behind && behind <= end && json_name_sizes >> (to - levels->key) % 64 & 1
        && find(levels->json_names, levels->key, to - levels->key, false);
}

static u8 level_in_json(const struct levels *levels, const u8 *at, const u8 *end) {
    u32 objects = 0, lists = 0;
    while (at < end) {
        const u8 *text = at;
        switch (*at++) {
        case '{': objects++; break;
        case '}': objects--; break;
        case '[': lists++; break;
        case ']': lists--; break;
        case '"':
            at = past_text(text);
            if (!at || at > end)
                return UNKNOWN;
            const u8 *value = expect(at, ':');
            if (!value || lists || objects > levels->json_depth_max)
                break;
            at = value = past_space(value);
            if (*value != '"' || !is_level_key(levels, text, end))
                break;
            u8 *to = levels->key;
            return copy_text(value, &to) ? level_of_value(levels, levels->key, to) : UNKNOWN;
        }
    }
    return UNKNOWN;
}

static u8 level_in_fields(const struct levels *levels, const u8 *first, const u8 *end) {
    const u8 *found = NULL, *escaped = NULL;
    u8 rank = UINT8_MAX;
    bool is_quoted = false;
    for (const u8 *part = first; part < end && rank; part += STEP) {
        v128_t bytes = wasm_v128_load(part);
        v128_t marks = wasm_v128_or(wasm_i8x16_eq(bytes, all('=')), wasm_i8x16_eq(bytes, all('"')));
        u32 left = wasm_i8x16_bitmask(wasm_v128_or(marks, wasm_i8x16_eq(bytes, all('\\'))));
        for (; left; left &= left - 1) {
            const u8 *at = part + __builtin_ctz(left);
            if (at >= end)
                break;
            if (at == escaped)
                continue;
            if (*at == '\\')
                escaped = at + 1;
            else if (*at == '"')
                is_quoted = !is_quoted;
            else if (!is_quoted)
                for (words name = levels->names; *name && name[1] < rank; name += 2 + *name) {
                    const u8 *key = at - *name;
                    if (key >= first && (key == first || key[-1] <= ' ')
                        && spells(key, name + 2, *name, true)) {
                        rank = name[1];
                        found = at + 1;
                    }
                }
        }
    }
    if (!found || found >= end)
        return UNKNOWN;
    u8 last = *found == '"' ? '"' : ' ';
    const u8 *value = found += last == '"';
    while (value < end && (last == '"' ? *value != '"' : *value > ' '))
        value++;
    return level_of_value(levels, found, value);
}

/* Marks the letter pairs that begin a level word, so most positions need no full comparison. */
static bool begins_word[32 * 32];

static inline u32 pair_at(const u8 *at) { return at[0] % 32 * 32 + at[1] % 32; }

static u8 level_in_text(const struct levels *levels, const u8 *first, const u8 *end) {
    for (const u8 *at = first; at < end; at++) {
        if (!(begins_word[pair_at(at)] & (levels->before[at[-1]] | (at == first))))
            continue;
        for (words word = levels->texts; *word; word += 2 + *word)
            if (end - at >= *word && spells(at, word + 2, *word, true)
                && (at + *word == end || levels->behind[at[*word]]))
                return word[1];
    }
    return UNKNOWN;
}

static inline bool is_space(u8 byte) { return byte == ' ' || (byte >= '\t' && byte <= '\r'); }

static bool is_json(const u8 *first, const u8 *end) {
    while (first < end && is_space(*first))
        first++;
    while (first < end && is_space(end[-1]))
        end--;
    return end - first > 1 && *first == '{' && end[-1] == '}';
}

KERNEL(find_levels, struct levels)(struct levels *levels) {
    for (words word = levels->texts; *word; word += 2 + *word)
        begins_word[pair_at(word + 2)] = true;
    json_name_sizes = 0;
    for (words name = levels->json_names; *name; name += 2 + *name)
        json_name_sizes |= 1ull << *name % 64;
    for (u32 row = 0; row < levels->count; row++) {
        const u8 *first = levels->text + (levels->line[row] - levels->line[0]);
        const u8 *end = first + (levels->line[row + 1] - levels->line[row]);
        u8 code = is_json(first, end) ? level_in_json(levels, first, end)
                                      : level_in_fields(levels, first, end);
        levels->code[row] = code ? code : level_in_text(levels, first, end);
    }
}
