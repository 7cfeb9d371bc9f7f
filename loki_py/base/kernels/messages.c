/* Find the messages of lines, and mark their variables (logql/messages/masking.py).
 * A shape gives the same result as its lines, because a mark counts as a digit. */
#include "shapes.h"

enum { CHARS_MAX = 400, SPACES_MAX = 16, NAME_CHARS = 3, COLOUR_BYTES_MAX = 40, ESC = 0x1B };
enum { FIRST_MARK = 0x100000, COLOUR_CODE = 0x10FFFB, REST_CODE = 0x10FFFD };

#define COLOUR_MARK "\U0010fffb"
#define VARIABLE_MARK "\U0010fffc"
#define REST_MARK "\U0010fffd"
#define PUT(to, text) copy(to, (const u8 *)text, sizeof text - 1)

/* ---- Characters. A variable is a run of letters and digits that has a digit. */

enum { LETTER, DIGIT, FIXED, UNUSUAL };

static const u8 kind_of_byte[256] = {
    ['0' ... '9'] = DIGIT, [0x80 ... 0xFF] = UNUSUAL, ['\\'] = UNUSUAL, [ESC] = UNUSUAL,
    [' '] = FIXED, ['\t'] = FIXED, ['\r'] = FIXED, ['\n'] = FIXED, ['\f'] = FIXED,
    ['"'] = FIXED, ['='] = FIXED, [','] = FIXED, [';'] = FIXED, ['('] = FIXED, [')'] = FIXED,
    ['['] = FIXED, [']'] = FIXED, ['{'] = FIXED, ['}'] = FIXED,
};

/* A character, an escape or a colour. `code` is what it stands for, unless that is its text. */
struct unit { u32 kind, size, code; };

static inline bool is_between(u32 code, u32 first, u32 last) { return code - first <= last - first; }

/* Only Latin letters join a number, as in `15µs` or `café1`. Other scripts stay fixed text. */
static u32 kind_of_code(u32 code) {
    static const u32 zeros[] = {0x660, 0x6F0, 0xE50, 0xED0, 0x1040, 0x17E0, 0xFF10};
    if (code >= FIRST_MARK)
        return code == REST_CODE || code == COLOUR_CODE ? FIXED : DIGIT;
    if (code == 0xB5 || code == 0x3BC || is_between(code, 0xC0, 0x24F) || code >> 8 == 0x1E)
        return LETTER;
    if (is_between(code, 0x900, 0xDFF)) /* the scripts of India */
        return is_between(code & 0x7F, 0x66, 0x6F) ? DIGIT : FIXED;
    for (u32 n = 0; n < sizeof zeros / sizeof *zeros; n++)
        if (code - zeros[n] < 10)
            return DIGIT;
    return FIXED;
}

/* Read `\uXXXX`, which has two backslashes in a wrapped line. Return its size, or 0. */
static u32 escape_at(const u8 *at, const u8 *end, u32 *code) {
    u32 size = 6 + (at[1] == '\\');
    if (at + size > end || *at != '\\' || at[size - 5] != 'u' || hex_number(at + size - 4) < 0)
        return 0;
    *code = hex_number(at + size - 4);
    return size;
}

/* Read a colour such as `ESC[1;31m`, whose ESC has `size` bytes. Else that ESC is fixed text. */
static struct unit colour_at(const u8 *at, const u8 *end, u32 size) {
    const u8 *last = at + size + 1;
    end = earlier(end, at + COLOUR_BYTES_MAX);
    while (last < end && (is_digit(*last) || *last == ';'))
        last++;
    bool is_colour = last < end && at[size] == '[' && (*last == 'm' || *last == 'K');
    return is_colour ? (struct unit){FIXED, last + 1 - at, COLOUR_CODE} : (struct unit){FIXED, size, 0};
}

static struct unit unusual_at(const u8 *at, const u8 *end) {
    u32 code, low, size, more;
    if (*at >= 0x80) {
        size = 2 + (*at >= 0xE0) + (*at >= 0xF0);
        code = *at & 0x7F >> size;
        for (u32 n = 1; n < size; n++)
            code = code << 6 | (at[n] & 0x3F);
        return (struct unit){kind_of_code(code), least(size, end - at), 0};
    }
    if (*at == ESC)
        return colour_at(at, end, 1);
    if (end - at >= 4 && same_bytes(at, (const u8 *)"\\x1b", 4))
        return colour_at(at, end, 4);
    if (!(size = escape_at(at, end, &code)))
        return (struct unit){FIXED, 1, 0};
    if (code == ESC)
        return colour_at(at, end, size);
    if (code >> 10 == 0xD800 >> 10 && (more = escape_at(at + size, end, &low))
        && low >> 10 == 0xDC00 >> 10)
        code = 0x10000 + ((code & 0x3FF) << 10 | (low & 0x3FF)), size += more;
    bool stays = code < 0x80 || code >> 11 == 0xD800 >> 11;
    return stays ? (struct unit){FIXED, size, 0} : (struct unit){kind_of_code(code), size, code};
}

static inline struct unit unit_at(const u8 *at, const u8 *end) {
    u32 kind = kind_of_byte[*at];
    return kind == UNUSUAL ? unusual_at(at, end) : (struct unit){kind, 1, 0};
}

/* ---- Words. */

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
    for (at += 1 + (at[1] == ' '); at < end && !kinds; at += unit_at(at, end).size)
        kinds = unit_at(at, end).kind;
    return kinds == DIGIT;
}

/* Whether a word's first byte ends an escape or a JSON key, as in `\n5` and `"n":5`. */
static inline bool has_fixed_start(const u8 *word) {
    return word[-1] == '\\' ? *word == 'n' || *word == 'r' || *word == 't'
                            : word[-1] == '"' && *word == ':';
}

/* Copy a text, with characters in place of escapes and with marks in place of colours. */
static u8 *put_decoded(struct span text, u8 *to) {
    struct unit unit;
    for (const u8 *at = text.at; at < text.end; at += unit.size) {
        unit = unit_at(at, text.end);
        to = unit.code ? write_utf8(to, unit.code) : copy(to, at, unit.size);
    }
    return to;
}

enum { MASKS = 1, DECODES = 2 };

/* Copy the first CHARS_MAX characters, of which a variable is one. */
static inline u8 *put_words(struct span text, u8 *to, u32 options) {
    u32 chars = 0;
    for (const u8 *at = text.at, *end; at < text.end; at = end) {
        u32 kinds = LETTER, codes = 0, kind;
        for (end = at; end < text.end && (kind = kind_of_byte[*end]) <= DIGIT; end++)
            kinds |= kind;
        u32 count = end - at;
        struct unit unit = {FIXED, 1, 0};
        if (kind == UNUSUAL) /* the same loop again, for any character */
            for (; end < text.end && (unit = unit_at(end, text.end)).kind != FIXED; count++)
                kinds |= unit.kind, codes |= unit.code, end += unit.size;
        bool is_variable = kinds || (end - at == NAME_CHARS && is_in_date(at, text.end));
        if (end == at)
            codes = unit.code, end += unit.size;
        if ((chars += is_variable || !count ? 1 : count) > CHARS_MAX)
            return PUT(to, REST_MARK);
        if (is_variable && options & MASKS)
            to = PUT(copy(to, at, at > text.at && has_fixed_start(at)), VARIABLE_MARK);
        else if (codes && (options & DECODES || codes == COLOUR_CODE))
            to = put_decoded((struct span){at, end}, to);
        else
            to = copy(to, at, end - at);
    }
    return to;
}

static u8 *put_masked(struct span text, u8 *to) { return put_words(text, to, MASKS | DECODES); }
static u8 *put_unmasked(struct span text, u8 *to) { return put_words(text, to, DECODES); }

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
    return put_words(found.text, to, MASKS);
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
KERNEL(decode_words, struct rewriting)(struct rewriting *given) { rewrite(given, put_unmasked); }
KERNEL(find_messages, struct rewriting)(struct rewriting *given) { rewrite(given, put_message); }
KERNEL(frame_messages, struct rewriting)(struct rewriting *given) { rewrite(given, put_framed); }
