/* Find the variables that may change how a parser divides a line. The arguments for these rules
 * are in logql/shapes/parser_rules.py. */
#include "shapes.h"

static struct rule rule;
static u32 text; /* the current one */

static const u64 EVERY_CLASS = ~0ull;

static u64 classes_of(const char *bytes) {
    u64 classes = 0;
    while (*bytes)
        classes |= rule.class_of[(u8)*bytes++];
    return classes;
}

static inline struct alphabet alphabet_of(const u8 *mark) {
    return rule.alphabet[alphabet_at(&rule, text, mark)];
}

/* Doubt the variables in [at, end) that may have a byte of these classes. */
static inline void doubt_with(const u8 *at, const u8 *end, u64 classes) {
    for (; (at = next_mark(at, end)) < end; at += MARK_BYTES)
        if (alphabet_of(at).any & classes)
            doubt(&rule, text, at);
}

struct with_classes {
    struct rule rule;
    const u64 *classes;
};

KERNEL(doubt_classes, struct with_classes)(struct with_classes *given) {
    rule = given->rule;
    begin_rule(&rule);
    for (text = 0; text < rule.shapes.texts.count; text++) {
        struct span shape = string_at(&rule.shapes.texts, text);
        doubt_with(shape.at, shape.end, *given->classes);
    }
}

/* ---- JSON. */

static u64 json_starts, json_symbols, number_starts;

static inline bool is_json_space(u8 byte) {
    return byte == ' ' || byte == '\n' || byte == '\r' || byte == '\t';
}

static inline const u8 *past_json_space(const u8 *at, const u8 *end) {
    while (at < end && is_json_space(*at))
        at++;
    return at;
}

/* Check a value without quotes; return its end, or NULL if it has a quote or a bracket. */
static inline const u8 *check_token(const u8 *start, const u8 *end) {
    const u8 *at = start;
    for (; at < end && !is_json_space(*at) && *at != ',' && *at != '}' && *at != ']'; at++)
        if (*at == '"' || *at == '{' || *at == '[')
            return NULL;
    u64 first = *start == MARK ? alphabet_of(start).first : rule.class_of[*start];
    doubt_with(start, at, first & ~number_starts ? EVERY_CLASS : json_symbols);
    return at;
}

static void check_json(struct span shape) {
    const u8 *end = shape.end, *at = past_json_space(shape.at, end);
    if (at < end && *at == MARK && alphabet_of(at).first & json_starts)
        return doubt(&rule, text, at);
    if (at == end || *at != '{')
        return;
    for (const u8 *mark = at; (at = past_json_space(at, end)) < end;) {
        if (mark <= at && (mark = next_mark(at, end)) == end)
            return;
        const u8 *start = at++;
        if (*start == '"') {
            const u8 *close = closing_quote(at, end);
            at = past_json_space(close + 1, end);
            if (at < end && *at == ':' && mark < at++)
                doubt_with(mark, close, EVERY_CLASS);
        } else if (*start != ',' && (*start | 0x20) != '{' && (*start | 0x20) != '}') {
            if (!(at = check_token(start, end)))
                return doubt_with(start, end, EVERY_CLASS);
        }
    }
}

KERNEL(doubt_json, struct rule)(struct rule *given) {
    rule = *given;
    begin_rule(&rule);
    json_starts = classes_of(" \t{[");
    json_symbols = classes_of(" \t,{}[]\"");
    number_starts = classes_of("0-");
    for (text = 0; text < rule.shapes.texts.count; text++)
        check_json(string_at(&rule.shapes.texts, text));
}

/* ---- logfmt. */

static u64 spaces, key_ends, name_classes;

static inline const u8 *check_until_space(const u8 *start, const u8 *end) {
    const u8 *at = start;
    while (at < end && *at > ' ')
        at++;
    doubt_with(start, at, spaces);
    return at;
}

/* Check a pair, or a word that is none; return its end. */
static const u8 *check_pair(const u8 *key, const u8 *end) {
    const u8 *at = key;
    for (; at < end && *at > ' ' && *at != '=' && *at != '"'; at++) {
        if (*at != MARK)
            continue;
        struct alphabet own = alphabet_of(at);
        if (own.any & key_ends || (own.first & name_classes && own.last & name_classes))
            doubt(&rule, text, at);
    }
    if (at == end || *at != '=')
        return check_until_space(at, end);
    doubt_with(key, at, EVERY_CLASS);
    bool is_key = at > key && find_replacement(key, at) == at;
    if (is_key && at + 1 < end && at[1] == '"')
        return closing_quote(at + 2, end) + 1;
    return check_until_space(at, end);
}

/* `classes` are those from which a wanted key without a value can be made. */
KERNEL(doubt_logfmt, struct with_classes)(struct with_classes *given) {
    rule = given->rule;
    begin_rule(&rule);
    spaces = classes_of(" \t");
    key_ends = classes_of(" \t=");
    name_classes = *given->classes;
    for (text = 0; text < rule.shapes.texts.count; text++) {
        struct span shape = string_at(&rule.shapes.texts, text);
        for (const u8 *at = shape.at; at < shape.end;)
            at = *at <= ' ' ? at + 1 : check_pair(at, shape.end);
    }
}
