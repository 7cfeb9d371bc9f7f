/* Detect the log level of each line, from a field or a word (distributor/enrich/levels.py).
 *
 * A level that labels or metadata state is only normalized; its line is not read. But if it is a
 * default, such as syslog's priority, a field or the line's own header takes precedence.
 *
 * Loki's rules: a line within braces is JSON, and the first level key with a string value is
 * used. In other lines, a field `name=value` outside quotes is used; earlier names in the list
 * take precedence. If that gives no level, the first standalone level word is used.
 *
 * The extended rules add to each step:
 * - Fields have more names and values. A number in JSON counts if no field names the level, and
 *   another key identifies the number's scale. A header may precede JSON, or a stack trace
 *   follow it.
 * - If no field gives a level, the header of syslog, klog or logcat does.
 * - Near the line's start, more words count if they are in capitals, in colour or set off.
 *   A level precedes its message, so a word that ends the line does not count. */
#include "json.h"

/* Words, each preceded by a size byte and a result byte (such as its level); size 0 ends them. */
typedef const u8 *words;

struct levels {
    const u8 *text;
    const i64 *line; /* count + 1 offsets; `text` begins at the first of them */
    const u8 *stated_text;
    const i64 *stated; /* like `line`; NULL if no entry has a stated level */
    const u8 *validity; /* Arrow's bitmap of `stated`; NULL if it has no nulls */
    u32 first_bit, is_default, count, json_depth_max, is_extended;
    const u8 *tables; /* those below, one after the other */
    u8 *key; /* scratch space of the same size as `text` */
    u8 *level_text;
    i64 *level; /* count + 1 offsets */
    /* The remaining fields are set by `find_tables`. */
    words json_names, more_json_names; /* results: LEVEL_KEY, or the bit of a scale */
    words names, values, stated_values, texts, marked_texts, level_names;
    const u8 *before, *behind; /* lookup tables: may a byte precede, or follow, a level word? */
    const u8 *scales; /* NUMBERS_COUNT levels for each scale; the first is syslog's */
};

enum { UNKNOWN, NUMBERS_COUNT = 64, LEVEL_KEY = 0x80, ONLY_SET_OFF = 0x80, HEAD_BYTES = 200 };
enum { CLOCK_BYTES_MAX = 48 }; /* how far a time of day is from a header's start, and from its level */

static inline bool is_digit(u8 byte) { return byte >= '0' && byte <= '9'; }

static inline bool is_capital(u8 byte) { return byte >= 'A' && byte <= 'Z'; }

static inline u8 lower(u8 byte) { return is_capital(byte) ? byte | 0x20 : byte; }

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

/* Read up to three digits; without any, `*number` is left unchanged. */
static const u8 *past_number(const u8 *at, u32 *number) {
    for (u32 i = 0; i < 3 && is_digit(*at); i++)
        *number = (i ? *number * 10 : 0) + *at++ - '0';
    return at;
}

/* For each first byte of a known key, modulo 32: bit (n % 64) is set if such a key has n bytes. */
static u64 json_name_sizes[32];

/* The list entry of the JSON key at `at`, or NULL. */
static words find_key(const struct levels *levels, const u8 *at, bool *is_configured) {
    u8 *to = levels->key;
    if (!copy_text(at, &to) || !(json_name_sizes[*levels->key % 32] >> (to - levels->key) % 64 & 1))
        return NULL;
    words found = find(levels->json_names, levels->key, to - levels->key, false);
    *is_configured = found;
    return found ? found : find(levels->more_json_names, levels->key, to - levels->key, true);
}

static u8 level_of_number(const struct levels *levels, u32 number, u8 scales) {
    for (const u8 *scale = levels->scales; scales; scales >>= 1, scale += NUMBERS_COUNT)
        if (scales & 1 && number < NUMBERS_COUNT && scale[number])
            return scale[number];
    return UNKNOWN;
}

static u8 level_in_json(const struct levels *levels, const u8 *at, const u8 *end) {
    u32 objects = 0, lists = 0, number = NUMBERS_COUNT;
    u8 named = UNKNOWN, scales = 0;
    while (at && at < end) {
        const u8 *text = at;
        switch (*at++) {
        case '{': objects++; break;
        case '}': objects--; break;
        case '[': lists++; break;
        case ']': lists--; break;
        case '"':
            at = past_text_before(text, end);
            const u8 *value = at && at <= end ? expect(at, ':') : NULL;
            if (!value || lists || objects > levels->json_depth_max)
                break;
            at = value = past_space(value);
            bool is_configured;
            words key = find_key(levels, text, &is_configured);
            if (!key || key[1] != LEVEL_KEY || value >= end) {
                scales |= key && objects == 1 ? key[1] & ~LEVEL_KEY : 0;
                break;
            }
            u8 *to = levels->key;
            const u8 *behind = past_text_before(value, end);
            bool is_text = behind && behind <= end && copy_text(value, &to);
            u8 code = is_text ? level_of_value(levels, levels->key, to) : UNKNOWN;
            if (is_configured && *value == '"' && (code || !levels->is_extended))
                return code;
            named = named ? named : code;
            if (is_configured && objects == 1 && number == NUMBERS_COUNT)
                past_number(value + (*value == '"'), &number);
        }
    }
    return named ? named : level_of_number(levels, number, scales);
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

/* The headers of klog and logcat. `0` stands for a digit, `9` for one or more digits, a space for
 * one or more spaces, and `L` for the letter of the level. */
static const char *const HEADERS[] = {
    "L0009 00:00:", "9-9 9:9:9.9 9 9 L ", "9-9-9 9:9:9.9 9 9 L ", "9-9 9:9:9.9 L/",
};

/* The position of the level's letter, or NULL if the line does not begin with this header. */
static const u8 *letter_in_header(const char *header, const u8 *at, const u8 *end) {
    const u8 *letter = NULL;
    for (; *header; header++, at++) {
        bool wants_digit = *header == '0' || *header == '9';
        if (at >= end
            || !(wants_digit ? is_digit(*at) : *header == 'L' ? is_capital(*at) : *at == *header))
            return NULL;
        letter = *header == 'L' ? at : letter;
        while (at + 1 < end && (*header == '9' ? is_digit(at[1]) : *header == ' ' && at[1] == ' '))
            at++;
    }
    return letter;
}

static u8 level_in_header(const struct levels *levels, const u8 *first, const u8 *end) {
    u32 priority = UINT32_MAX;
    const u8 *close = *first == '<' ? past_number(first + 1, &priority) : end;
    if (close < end && *close == '>' && priority < 24 * 8) /* facility * 8 + severity */
        return levels->scales[priority % 8];
    for (u32 i = 0; i < sizeof HEADERS / sizeof *HEADERS; i++) {
        const u8 *letter = letter_in_header(HEADERS[i], first, end);
        if (letter)
            return level_of_value(levels, letter, letter + 1);
    }
    return UNKNOWN;
}

/* Marks the letter pairs that begin a level word, so most positions need no full comparison. */
static bool begins_word[32 * 32], begins_marked_word[32 * 32];

static inline u32 pair_at(const u8 *at) { return at[0] % 32 * 32 + at[1] % 32; }

/* Find the first standalone level word; `*found` becomes its position, or the line's end. */
static u8 level_of_word(const struct levels *levels, const u8 *first, const u8 *end,
                        const u8 **found) {
    for (const u8 *at = first; at < end; at++) {
        if (!(begins_word[pair_at(at)] & (levels->before[at[-1]] | (at == first))))
            continue;
        *found = at;
        for (words word = levels->texts; *word; word += 2 + *word)
            if (end - at >= *word && spells(at, word + 2, *word, true)
                && (at + *word == end || levels->behind[at[*word]]))
                return word[1];
    }
    *found = end;
    return UNKNOWN;
}

static inline bool is_letter(u8 byte) { return is_capital(byte & ~0x20); }

/* Whether the byte makes an adjacent word part of a name or a path. */
static inline bool continues_name(u8 byte) {
    return is_letter(byte) || is_digit(byte) || byte == '_' || byte == '/' || byte >= 0x80;
}

/* Whether an escape sequence that sets a colour ends before `at`. */
static bool follows_colour(const u8 *first, const u8 *at) {
    if (at == first || *--at != 'm')
        return false;
    while (at > first && (is_digit(at[-1]) || at[-1] == ';'))
        at--;
    return at - first >= 2 && at[-1] == '[' && at[-2] == 0x1b;
}

/* Whether the word from `at` to `behind` is set off as programs set off a level. */
static bool is_set_off(const u8 *first, const u8 *at, const u8 *behind, const u8 *end,
                       bool is_capitals) {
    u8 before = at > first ? at[-1] : 0;
    const u8 *close = behind + (behind < end && is_digit(*behind)); /* `[core:trace3]` */
    if (close >= end)
        return false;
    if (behind - at == 1) /* `[W]`, but not `a[i]` or `A[I]` */
        return is_capitals && before == '[' && *behind == ']' && (at - 1 == first || at[-2] == ' ');
    if (*behind == ':') /* .NET's `fail:`, Monolog's `app.ALERT:`, PostgreSQL's `LOG:  ` */
        return at == first
            || (is_capitals
                && (before == '.' || (end - behind > 2 && behind[1] == ' ' && behind[2] == ' ')));
    return before == '<' ? *close == '>' : (before == '[' || before == ':') && *close == ']';
}

/* Find the first level word before `limit` that is in capitals, in colour, or set off. */
static u8 level_of_marked_word(const struct levels *levels, const u8 *first, const u8 *limit,
                               const u8 *end) {
    for (const u8 *at = first; at < limit; at++) {
        if (!begins_marked_word[pair_at(at)])
            continue;
        bool is_coloured = follows_colour(first, at), is_capitals = true;
        if (at > first && continues_name(at[-1]) && !is_coloured)
            continue;
        const u8 *behind = at;
        for (; behind < end && is_letter(*behind); behind++)
            is_capitals &= is_capital(*behind);
        bool is_apart = is_set_off(first, at, behind, end, is_capitals);
        bool stands_alone = behind < end && !continues_name(*behind);
        if (!is_apart && !(stands_alone && (is_capitals || is_coloured)))
            continue;
        words word = find(levels->marked_texts, at, behind - at, true);
        if (word && (is_apart || !(word[1] & ONLY_SET_OFF)))
            return word[1] & ~ONLY_SET_OFF;
    }
    return UNKNOWN;
}

static u8 level_in_text(const struct levels *levels, const u8 *first, const u8 *end) {
    u8 stated = levels->is_extended ? level_in_header(levels, first, end) : UNKNOWN;
    if (stated)
        return stated;
    const u8 *at;
    u8 code = level_of_word(levels, first, end, &at);
    if (levels->is_extended)
        stated = level_of_marked_word(levels, first, first + least(at - first, HEAD_BYTES), end);
    return stated ? stated : code;
}

static inline bool is_space(u8 byte) { return byte == ' ' || (byte >= '\t' && byte <= '\r'); }

static bool is_json(const u8 *first, const u8 *end) {
    while (first < end && is_space(*first))
        first++;
    while (first < end && is_space(end[-1]))
        end--;
    return end - first > 1 && *first == '{' && end[-1] == '}';
}

/* The level of JSON that follows a header without one, such as a time; else UNKNOWN. */
static u8 level_after_header(const struct levels *levels, const u8 *first, const u8 *end) {
    const u8 *brace = first, *limit = first + least(end - first, HEAD_BYTES);
    while (brace < limit && *brace != '{')
        brace++;
    if (brace == limit || brace[1] != '"' || level_in_text(levels, first, brace))
        return UNKNOWN;
    return level_in_json(levels, brace, end);
}

static u8 level_of_field(const struct levels *levels, const u8 *first, const u8 *end) {
    const u8 *json_end = end;
    if (levels->is_extended && *first == '{' && !is_json(first, end))
        for (json_end = first; json_end < end && *json_end != '\n';)
            json_end++;
    u8 code;
    if (is_json(first, json_end))
        code = level_in_json(levels, first, json_end);
    else if (!(code = level_in_fields(levels, first, end)) && levels->is_extended)
        code = end > first && end[-1] == '}' ? level_after_header(levels, first, end) : UNKNOWN;
    return code;
}

/* The level in a header that a logger wrote: one of HEADERS, or a marked word at the start or soon
 * after a time of day. Directly after the time, a tab or a slash marks it too. */
static u8 level_of_logger(const struct levels *levels, const u8 *first, const u8 *end) {
    u8 code = level_in_header(levels, first, end);
    if (code || (code = level_of_marked_word(levels, first, first + least(end - first, 2), end)))
        return code;
    const u8 *at = first + 1, *limit = first + least(end - first, CLOCK_BYTES_MAX);
    while (at + 5 < limit &&
           !(*at == ':' && at[3] == ':' && is_digit(at[-1]) && is_digit(at[2]) && is_digit(at[5])))
        at++;
    if (at + 5 >= limit)
        return UNKNOWN;
    limit = at + least(end - at, CLOCK_BYTES_MAX);
    while (at < limit && !is_space(*at++))
        continue;
    const u8 *behind = at;
    while (behind < limit && is_letter(*behind))
        behind++;
    if (behind < limit && (*behind == '\t' || *behind == '/'))
        code = level_of_value(levels, at, behind);
    return code ? code : level_of_marked_word(levels, first, limit, end);
}

static void add_json_names(words names) {
    for (; *names; names += 2 + *names)
        json_name_sizes[names[2] % 32] |= 1ull << *names % 64;
}

static void find_tables(struct levels *levels) {
    words *lists[] = {
        &levels->json_names, &levels->more_json_names, &levels->names, &levels->values,
        &levels->stated_values, &levels->texts, &levels->marked_texts, &levels->level_names};
    const u8 *at = levels->tables;
    for (u32 i = 0; i < sizeof lists / sizeof *lists; i++, at++)
        for (*lists[i] = at; *at;)
            at += 2 + *at;
    levels->before = at;
    levels->behind = at + 256;
    levels->scales = at + 512;
}

static struct span text_of(const u8 *text, const i64 *offset, u32 row) {
    return (struct span){text + (offset[row] - *offset), text + (offset[row + 1] - *offset)};
}

static struct span name_of(struct levels *levels, u8 code) {
    words word = levels->level_names;
    while (word[1] != code)
        word += 2 + *word;
    return (struct span){word + 2, word + 2 + *word};
}

static struct span level_of_row(struct levels *levels, u32 row) {
    u32 bit = levels->first_bit + row;
    bool is_stated = levels->stated && (!levels->validity || levels->validity[bit / 8] >> bit % 8 & 1);
    if (!is_stated || levels->is_default) {
        struct span line = text_of(levels->text, levels->line, row);
        u8 code = level_of_field(levels, line.at, line.end);
        if (!code && !is_stated)
            code = level_in_text(levels, line.at, line.end);
        else if (!code && levels->is_extended)
            code = level_of_logger(levels, line.at, line.end);
        if (code || !is_stated)
            return name_of(levels, code);
    }
    struct span stated = text_of(levels->stated_text, levels->stated, row);
    words known = find(levels->stated_values, stated.at, stated.end - stated.at, true);
    return known ? name_of(levels, known[1]) : stated;
}

KERNEL(find_levels, struct levels)(struct levels *levels) {
    find_tables(levels);
    for (words word = levels->texts; *word; word += 2 + *word)
        begins_word[pair_at(word + 2)] = true;
    for (words word = levels->marked_texts; *word; word += 2 + *word)
        begins_marked_word[pair_at((u8[]){word[2], *word > 1 ? word[3] : ']'})] = true;
    __builtin_memset(json_name_sizes, 0, sizeof json_name_sizes);
    add_json_names(levels->json_names);
    add_json_names(levels->more_json_names);
    u8 *to = levels->level_text;
    *levels->level = 0;
    for (u32 row = 0; row < levels->count; row++) {
        struct span level = level_of_row(levels, row);
        to = copy(to, level.at, level.end - level.at);
        levels->level[row + 1] = to - levels->level_text;
    }
}
