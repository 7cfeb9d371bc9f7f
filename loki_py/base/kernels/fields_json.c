/* `| json` and `| unpack` (logql/stages/fields.py).
 *
 * JSON is read as leniently as in Loki: numbers are copied as written, text after the closing brace
 * is ignored, and fields found before an error are kept. Before a nested object or array is parsed,
 * its end is found by counting only `{}` or only `[]`, respectively. */
#include "fields.h"

enum { DEPTH_MAX = 100 }; /* objects that are nested deeper are skipped */

/* The bytes of a value, with its quotes or brackets: the first byte gives its type. */
typedef struct span value;

static inline bool is_space(u8 byte) {
    return byte <= ' ' && (byte == ' ' || byte == '\n' || byte == '\r' || byte == '\t');
}

/* Skip white space; return whether anything is left. */
static inline bool has_more(struct span *rest) {
    while (rest->at < rest->end && is_space(*rest->at))
        rest->at++;
    return rest->at < rest->end;
}

/* Skip white space, and then `symbol` if it is there. */
static inline bool accept(struct span *rest, u8 symbol) {
    if (!has_more(rest) || *rest->at != symbol)
        return false;
    rest->at++;
    return true;
}

/* Return a bitmask of the positions, among the next 32 bytes, that equal `byte`. */
static inline u32 bits_at(const u8 *at, u8 byte) {
    return bits_of(equal(at, all(byte))) | bits_of(equal(at + STEP, all(byte))) << STEP;
}

/* Given a bitmask of quotes, return a bitmask from each opening quote up to its closing quote. */
static inline u32 between(u32 quotes) {
    for (u32 shift = 1; shift < 32; shift *= 2)
        quotes ^= quotes << shift;
    return quotes;
}

/* The end of the object or array that starts at `at`; NULL if it is not closed. */
static const u8 *block_end(const u8 *at, const u8 *end) {
    u8 open = *at, close = open + 2; /* in ASCII, '[' + 2 is ']' and '{' + 2 is '}' */
    u32 level = 0, in_string = 0;    /* in_string is a mask: all zeros or all ones */
    while (at < end) {
        u32 quoted = between(bits_at(at, '"')) ^ in_string;
        u32 escapes = bits_at(at, '\\') & quoted;
        u32 before_escape = (escapes - 1) & ~escapes;
        u32 brackets = (bits_at(at, open) | bits_at(at, close)) & ~quoted & before_escape;
        for (; brackets; brackets &= brackets - 1) {
            const u8 *bracket = at + __builtin_ctz(brackets);
            level += *bracket == open ? 1 : -1;
            if (!level)
                return bracket < end ? bracket + 1 : NULL;
        }
        if (escapes) {
            at += __builtin_ctz(escapes) + 2;
            in_string = -1u;
        } else {
            at += 2 * STEP;
            in_string = -(quoted >> 31);
        }
    }
    return NULL;
}

/* The end of a number, `true`, `false` or `null`. */
static inline const u8 *token_end(const u8 *at, const u8 *end) {
    while (at < end) {
        v128_t bytes = wasm_v128_load(at);
        v128_t closing = wasm_i8x16_eq(bytes | all(0x20), all('}'));
        u32 found = bits_of(wasm_u8x16_le(bytes, all(' ')) | equal(at, all(',')) | closing);
        at += found ? __builtin_ctz(found) : STEP;
        if (found && (*at > ' ' || is_space(*at)))
            break;
        at += found != 0; /* another control character belongs to the token */
    }
    return earlier(at, end);
}

static inline bool is_word(struct span token, const char *word, u32 size) {
    bool is_same = size_of(token) == size;
    for (u32 i = 0; is_same && i < size; i++)
        is_same = token.at[i] == word[i];
    return is_same;
}

/* Read the next value. An unknown token is consumed too, so that callers can skip it. */
__attribute__((always_inline)) static inline enum error
read_value(struct span *rest, value *found) {
    if (!has_more(rest))
        return MALFORMED;
    const u8 *at = rest->at, *end;
    if (*at == '"') {
        end = closing_quote(at + 1, rest->end);
        if (end++ == rest->end)
            return OPEN_STRING;
    } else if (*at == '{' || *at == '[') {
        end = block_end(at, rest->end);
        if (!end)
            return *at == '{' ? OPEN_OBJECT : OPEN_ARRAY;
    } else {
        rest->at = token_end(at, rest->end);
        *found = (value){at, rest->at};
        bool is_known = is_digit(*at) || *at == '-' || is_word(*found, "true", 4)
            || is_word(*found, "false", 5) || is_word(*found, "null", 4)
            || (*at == MARK && job.has_marks);
        return is_known ? OK : UNKNOWN_VALUE;
    }
    *found = (value){at, rest->at = end};
    return OK;
}

/* Copy a string's content without its escapes; return the end, or NULL for a bad escape. */
static inline u8 *unescape(u8 *to, struct span text) {
    while (text.at) {
        const u8 *escape = find_either(text.at, text.end, '\\', '\\');
        to = copy(to, text.at, escape - text.at);
        if (escape == text.end)
            return to;
        text.at = copy_escape(escape, &to);
    }
    return NULL;
}

static inline struct span content_of(value string) {
    return (struct span){string.at + 1, string.end - 1};
}

/* Write the unescaped text as the next value; if an escape is invalid, the value is empty. */
static inline u8 *write_unescaped(struct span text) {
    u8 *end = unescape(value_start(), text);
    return end ? without_replacements(end) : value_start();
}

struct key {
    struct span text; /* without quotes and escapes */
    bool is_plain;
};

/* Read a key. A key that is not plain (see `plain_end`) is unescaped into `scratch`. */
__attribute__((always_inline)) static inline enum error
read_key(struct span *rest, u8 *scratch, struct key *key) {
    if (!accept(rest, '"'))
        return OPEN_OBJECT;
    const u8 *start = rest->at, *end = plain_end(start, rest->end, '\\');
    key->is_plain = end < rest->end && *end == '"';
    if (!key->is_plain && (end = closing_quote(end, rest->end)) == rest->end)
        return MALFORMED;
    rest->at = end + 1;
    key->text = (struct span){start, end};
    if (!key->is_plain)
        key->text = (struct span){scratch, unescape(scratch, key->text)};
    return key->text.end ? OK : BAD_ESCAPE;
}

/* ---- The members of an object. */

struct member {
    u8 *path_end; /* the end of the parent object's path in `job.path` */
    const u8 *at; /* the opening quote of the key */
    struct key key;
    value value;
};

/* Return the key, ready for `append_key`. A non-plain key is modified in its scratch space. */
static inline struct span name_part(const struct member *member) {
    struct key key = member->key;
    return key.is_plain ? key.text : narrowed(key_scratch(member->path_end), key.text);
}

/* Call `visit` for each member, until one fails or the row is complete. The errors
 * for truncated lines match Loki's. */
__attribute__((always_inline)) static inline enum error
for_each_member(struct span rest, u8 *path_end, u32 depth,
                enum error visit(const struct member *, u32 depth)) {
    if (!accept(&rest, '{'))
        return OPEN_OBJECT;
    if (!has_more(&rest))
        return MALFORMED;
    while (*rest.at != '}') {
        struct member member = {.path_end = path_end, .at = rest.at};
        enum error error = read_key(&rest, key_scratch(path_end), &member.key);
        if (!error)
            error = accept(&rest, ':') ? read_value(&rest, &member.value) : MALFORMED;
        if (error || (error = visit(&member, depth)) || is_row_complete())
            return error;
        if (!has_more(&rest))
            return OPEN_ARRAY;
        if (*rest.at == '}')
            break;
        if (*rest.at++ != ',')
            return OPEN_OBJECT;
        if (!has_more(&rest))
            return OPEN_ARRAY;
    }
    return OK;
}

/* ---- `| json`: extract every scalar, named by the path of keys that leads to it. */

/* Whether the current object's path is a prefix of a name in `job.steps`; true if it has none. */
static bool is_worth_reading(const u8 *path_end) {
    u32 size = path_end - job.path;
    for (const struct step *step = job.steps; step->kind != END; step++)
        if (step->size >= size && same_bytes(job.step_text + step->number, job.path, size))
            return true;
    return job.steps->kind == END;
}

static enum error flatten(struct span object, u8 *path_end, u32 depth);

__attribute__((always_inline)) static inline enum error
flatten_member(const struct member *member, u32 depth) {
    u8 kind = *member->value.at;
    if (kind == '{') {
        u8 *path_end = append_key(member->path_end, name_part(member));
        bool is_read = depth < DEPTH_MAX && is_worth_reading(path_end);
        return is_read ? flatten(member->value, path_end, depth + 1) : OK;
    }
    if (kind == '[' || kind == 'n')
        return OK;
    u32 name = wanted_name(member->path_end, name_part(member));
    if (name != NONE)
        add_named_cell(name, kind == '"' ? write_unescaped(content_of(member->value))
                                         : copy_value(member->value));
    return OK;
}

static enum error flatten(struct span object, u8 *path_end, u32 depth) {
    return for_each_member(object, path_end, depth, flatten_member);
}

static enum error flatten_line(struct span line) { return flatten(line, job.path, 0); }

KERNEL(json_fields, struct extraction)(struct extraction *given) {
    for_each_line(given, flatten_line);
}

/* ---- Outlines: a valid object with only the members that lead to the names in `job.steps`. */

enum { OUTLINED_NAME_BYTES_MAX = 256 }; /* each member costs as much as its whole name */

static u8 *outline_end;

static enum error outline(struct span object, u8 *path_end, u32 depth);

/* Whether a value has a quote or a brace that changes where its object seems to end. */
static bool is_unbalanced(value found) {
    if (*found.at == '"' || *found.at == '{')
        return false;
    if (*found.at != '[')
        return find_either(found.at, found.end, '"', '{') < found.end;
    int level = 0;
    for (const u8 *at = found.at; at < found.end && level >= 0; at++) {
        level += (*at == '{') - (*at == '}');
        if (*at == '"')
            at = closing_quote(at + 1, found.end);
    }
    return level;
}

static enum error outline_member(const struct member *member, u32 depth) {
    u8 *path_end = append_key(member->path_end, name_part(member)), *start = outline_end;
    u32 size = path_end - job.path;
    if (size > OUTLINED_NAME_BYTES_MAX || is_unbalanced(member->value))
        return MALFORMED;
    bool is_kept = is_worth_reading(path_end), is_whole = *slot_of(job.path, size) != NONE;
    if (start[-1] != '{')
        *outline_end++ = ',';
    u8 *value = outline_end = copy(outline_end, member->at, member->value.at - member->at);
    enum error error = OK;
    if (*member->value.at == '{')
        error = depth < DEPTH_MAX ? outline(member->value, path_end, depth + 1) : MALFORMED;
    if (!is_kept)
        outline_end = start;
    else if (is_whole || *member->value.at != '{')
        outline_end = copy(value, member->value.at, size_of(member->value));
    return error;
}

static enum error outline(struct span object, u8 *path_end, u32 depth) {
    *outline_end++ = '{';
    enum error error = for_each_member(object, path_end, depth, outline_member);
    *outline_end++ = '}';
    return error;
}

static enum error outline_line(struct span line) {
    outline_end = value_start();
    if (is_no_object(line))
        outline_end = begin_outline(line);
    else if (!size_of(line) || *line.at != '{' || outline(line, job.path, 0))
        return keep_whole(line);
    return add_outline(outline_end);
}

KERNEL(json_outlines, struct extraction)(struct extraction *given) {
    for_each_line(given, outline_line);
}

/* ---- `| unpack`: extract the string members of an object whose `_entry` is the original line. */

enum { ENTRY }; /* the index of the name under which the original line is returned */

static inline enum error unpack_member(const struct member *member, u32 depth) {
    (void)depth;
    if (*member->value.at != '"')
        return OK;
    if (is_word(member->key.text, "_entry", 6)) {
        u8 *end = unescape(value_start(), content_of(member->value));
        if (!end)
            return BAD_ESCAPE;
        add_named_cell(ENTRY, end);
        return OK;
    }
    u32 name = wanted_name(member->path_end, name_part(member));
    if (name != NONE)
        add_named_cell(name, write_unescaped(content_of(member->value)));
    return OK;
}

static enum error unpack_line(struct span line) {
    if (!size_of(line))
        return OK;
    if (*line.at != '{')
        return NOT_OBJECT;
    enum error error = for_each_member(line, job.path, 0, unpack_member);
    if (error || !is_in_row(ENTRY))
        discard_row();
    return error;
}

KERNEL(packed_fields, struct extraction)(struct extraction *given) {
    for_each_line(given, unpack_line);
}

/* ---- `| json name="path"`: the value at each path. Errors outside the paths are ignored. */

/* Skip a value and the comma after it. */
static bool skip_item(struct span *rest) {
    value skipped;
    enum error error = read_value(rest, &skipped);
    return (error == OK || error == UNKNOWN_VALUE) && accept(rest, ',');
}

static bool go_to_element(struct span *rest, u32 index) {
    if (!accept(rest, '['))
        return false;
    for (; index; index--)
        if (!skip_item(rest))
            return false;
    return has_more(rest) && *rest->at != ']';
}

static bool go_to_member(struct span *rest, const u8 *wanted, u32 size) {
    if (!accept(rest, '{'))
        return false;
    do {
        struct key key;
        enum error error = read_key(rest, job.path, &key);
        if ((error && error != BAD_ESCAPE) || !accept(rest, ':'))
            return false;
        if (!error && size_of(key.text) == size && same_bytes(key.text.at, wanted, size))
            return true;
    } while (skip_item(rest));
    return false;
}

static bool follow(struct span *rest, const struct step *step) {
    if (step->kind == NUMBER)
        return go_to_element(rest, step->number);
    return go_to_member(rest, job.step_text + step->number, step->size);
}

/* Write a value as text: strings and, as in Loki, arrays are unescaped; objects are not. */
static u8 *write_any(value found) {
    switch (*found.at) {
    case '"': return write_unescaped(content_of(found));
    case '[': return write_unescaped(found);
    case 'n': return value_start();
    default: return copy_value(found);
    }
}

enum { SHARED_MAX = 8 }; /* the most leading steps that are reused from the previous path */

/* `job.steps` holds `given_count` paths. Each begins with the NUMBER of leading steps that
 * it shares with the previous path, and ends with END. */
static enum error read_paths(struct span line) {
    if (!size_of(line))
        return OK;
    if (*line.at != '{' && *line.at != '[' && *line.at != '"')
        return NOT_JSON;
    enum error first_error = OK;
    const struct step *step = job.steps;
    struct span after[1 + SHARED_MAX]; /* the input left after n steps; NULL if a step failed */
    after[0] = line;
    for (u32 path = 0; path < job.given_count; path++, step++) {
        u32 depth = least(step->number, SHARED_MAX);
        struct span rest = after[depth];
        for (step += 1 + depth; step->kind != END; step++) {
            if (rest.at && !follow(&rest, step))
                rest.at = NULL;
            if (++depth <= SHARED_MAX)
                after[depth] = rest;
        }
        if (!rest.at)
            continue;
        value found;
        enum error error = read_value(&rest, &found);
        if (!error)
            add_cell(path, write_any(found));
        else if (!first_error)
            first_error = error;
    }
    return first_error;
}

KERNEL(json_paths, struct extraction)(struct extraction *given) {
    for_each_line(given, read_paths);
}
