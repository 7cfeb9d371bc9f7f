/* Find the messages of lines, and mark their variable words (analysis/patterns/messages.py).
 * A shape gives the same result as its lines, because a mark counts as a digit. */
#include "shapes.h"

enum { CHARS_MAX = 400, SPACES_MAX = 16, NAME_CHARS = 3 };

#define WORD_MARK "\U0010fffc"
#define REST_MARK "\U0010fffd"
#define PUT(to, text) copy(to, (const u8 *)text, sizeof text - 1)

/* ---- Words. */

enum { LETTER, DIGIT, SEPARATOR };

static const u8 kind_of_byte[256] = {
    ['0' ... '9'] = DIGIT, [MARK] = DIGIT,
    [' '] = SEPARATOR, ['\t'] = SEPARATOR, ['\r'] = SEPARATOR, ['\n'] = SEPARATOR,
    ['\f'] = SEPARATOR, ['"'] = SEPARATOR, ['='] = SEPARATOR, [','] = SEPARATOR,
    [';'] = SEPARATOR, ['('] = SEPARATOR, [')'] = SEPARATOR, ['['] = SEPARATOR,
    [']'] = SEPARATOR, ['{'] = SEPARATOR, ['}'] = SEPARATOR, ['\\'] = SEPARATOR,
};

static inline u32 kind_at(const u8 *at) {
    bool is_rest = *at == MARK && same_bytes(at, (const u8 *)REST_MARK, MARK_BYTES);
    return is_rest ? SEPARATOR : kind_of_byte[*at];
}

static bool is_one_of(const u8 *at, const char *names) {
    while (*names && !same_bytes(at, (const u8 *)names, NAME_CHARS))
        names += NAME_CHARS;
    return *names;
}

/* Whether a word of three letters is a part of a date, as in `Sun Dec  4` or `Sun, 4 Dec 2005`. */
static bool is_in_date(const u8 *word, const u8 *end) {
    const char *months = "JanFebMarAprMayJunJulAugSepOctNovDec";
    if ((u8)(*word - 'A') >= 26)
        return false;
    const u8 *at = word + NAME_CHARS;
    if (is_one_of(word, "MonTueWedThuFriSatSun"))
        at += *at == ' ' && is_one_of(at + 1, months) ? 1 + NAME_CHARS : *at == ',';
    else if (!is_one_of(word, months))
        return false;
    if (*at != ' ')
        return false;
    u32 kinds = LETTER;
    for (at += 1 + (at[1] == ' '); at < end && !kinds; at++)
        kinds = kind_at(at);
    return kinds == DIGIT;
}

/* Whether a word's first byte ends an escape or a JSON key, as in `\n5` and `"n":5`. */
static inline bool has_fixed_start(const u8 *word) {
    return word[-1] == '\\' ? *word == 'n' || *word == 'r' || *word == 't'
                            : word[-1] == '"' && *word == ':';
}

static u8 *put_masked(struct span text, u8 *to) {
    u32 chars = 0;
    for (const u8 *at = text.at, *end; at < text.end; at = end) {
        u32 kinds = LETTER, kind, count = 0;
        for (end = at; end < text.end && (kind = kind_at(end)) != SEPARATOR; end++) {
            kinds |= kind;
            count += (*end & 0xC0) != 0x80;
        }
        bool is_variable = kinds || (end - at == NAME_CHARS && is_in_date(at, text.end));
        if (end == at)
            end += *at == MARK ? MARK_BYTES : 1;
        if ((chars += is_variable || !count ? 1 : count) > CHARS_MAX)
            return PUT(to, REST_MARK);
        to = copy(to, at, is_variable ? at > text.at && has_fixed_start(at) : end - at);
        if (is_variable)
            to = PUT(to, WORD_MARK);
    }
    return to;
}

/* ---- Messages. */

/* The first three names are preferred, because an error object before them may have a `message`. */
enum { PREFERRED = 3, JSON_NAMES = 8, NAMES = 11 };

#define NAME(text) {(const u8 *)text, (const u8 *)text + sizeof text - 1}

static const struct span names[NAMES] = {
    NAME("\"msg\""), NAME("\"@m\""), NAME("\"@mt\""), NAME("\"message\""), NAME("\"_msg\""),
    NAME("\"log\""), NAME("\"event\""), NAME("\"body\""),
    NAME("msg"), NAME("message"), NAME("event"),
};

struct message { const u8 *key; struct span text; };

static inline const u8 *before_spaces(const u8 *first, const u8 *at) {
    for (u32 count = 0; count < SPACES_MAX && at > first && at[-1] <= ' '; count++)
        at--;
    return at;
}

/* Which name the string at `quote` has, or NAMES. `key` includes the space before a logfmt name. */
static inline u32 name_of(const u8 *first, const u8 *quote, const u8 **key) {
    const u8 *end = before_spaces(first, quote) - 1;
    bool is_json = *end == ':';
    if (end <= first || !(is_json || quote[-1] == '='))
        return NAMES;
    if (is_json)
        end = before_spaces(first, end);
    for (u32 name = is_json ? 0 : JSON_NAMES; name < (is_json ? JSON_NAMES : NAMES); name++) {
        *key = end - size_of(names[name]);
        if (*key >= first && same_bytes(*key, names[name].at, size_of(names[name]))
            && (is_json || *key == first || *--*key <= ' '))
            return name;
    }
    return NAMES;
}

/* Only the first field of each name counts, because `|>` does not look for a later one. */
static struct message message_of(struct span line) {
    struct message found = {NULL, line};
    u32 seen = 1 << NAMES;
    for (const u8 *at = line.at, *key; (at = find_either(at, line.end, '"', '"')) < line.end;) {
        u32 name = name_of(line.at, at++, &key);
        if (seen >> name & 1 || (found.key && name >= PREFERRED))
            continue;
        seen |= 1 << name;
        const u8 *end = closing_quote(at, line.end);
        if (end == at || end == line.end)
            continue;
        found = (struct message){key, {at, end}};
        if (name < PREFERRED)
            break;
    }
    return found;
}

static u8 *put_message(struct span line, u8 *to) {
    struct span text = message_of(line).text;
    return copy(to, text.at, size_of(text));
}

static u8 *put_framed(struct span line, u8 *to) {
    struct message found = message_of(line);
    if (found.key) {
        if (found.key > line.at)
            to = PUT(to, "<_>");
        to = copy(to, found.key, found.text.at - found.key);
        to = found.text.end + 1 < line.end ? PUT(to, "%\"<_>") : PUT(to, "%\"");
    }
    *to++ = '|';
    return put_masked(found.text, to);
}

struct rewriting {
    struct strings strings;
    u8 *text;
    i64 *offset;
};

static void rewrite(const struct rewriting *given, u8 *(*put)(struct span, u8 *)) {
    u8 *to = given->text;
    given->offset[0] = 0;
    for (u32 row = 0; row < given->strings.count; row++) {
        to = put(string_at(&given->strings, row), to);
        given->offset[row + 1] = to - given->text;
    }
}

KERNEL(mask_words, struct rewriting)(struct rewriting *given) { rewrite(given, put_masked); }
KERNEL(find_messages, struct rewriting)(struct rewriting *given) { rewrite(given, put_message); }
KERNEL(frame_messages, struct rewriting)(struct rewriting *given) { rewrite(given, put_framed); }
