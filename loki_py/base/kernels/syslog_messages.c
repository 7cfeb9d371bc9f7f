/* Parse syslog messages into columns; wire/syslog/messages.py has the grammar.
 *
 * No message is invalid: what is not recognized stays in its line. */
#include "push.h"
#include "syslog_times.h"

enum { PRIORITY_MAX = 191, NO_PRIORITY = 255, FIELD_BYTES_MAX = 255 };
enum { NAME_BYTES_MAX = 64, PARAMETERS_MAX = 99, STRUCTURED_BYTES_MAX = 32 << 10 };
enum field { STAMP, HOST, PROGRAM, PROCID, MSGID, LINE, FIELDS };

static const char BYTE_ORDER_MARK[] = "\xEF\xBB\xBF";

struct syslog {
    const u8 *data;
    const struct frame { u32 start, end, segment, first_start, first_end; } *frame;
    u32 rows;
    struct calendar calendar;
    u32 *pairs;
    u8 *priority, *zone;
    i64 *time, *pair_row;
    struct texts name, value, field[FIELDS];
};

struct parameter { struct span element, name, value; };

struct message {
    struct span field[FIELDS];
    struct instant instant;
    u32 parameters;
    u8 priority;
};

/* Up to `bytes_max` bytes, until a space, a control character or one of `ends`. */
static bool take_word(struct span *in, const char *ends, int bytes_max, struct span *word) {
    const u8 *at = in->at;
    while (at < in->end && *at > ' ' && !is_among(*at, ends))
        at++;
    if (at == in->at || at - in->at > bytes_max)
        return false;
    *word = (struct span){in->at, at};
    in->at = at;
    return true;
}

static bool take_gap(struct span *in) { return in->at == in->end || take(in, " "); }

/* `name="value"`; the caller must restore the span. */
static bool take_parameter(struct span *in, struct parameter *found) {
    if (!(take_word(in, "=]\"", NAME_BYTES_MAX, &found->name) && take(in, "=\"")))
        return false;
    for (found->value.at = in->at; in->at < in->end && *in->at != '"'; in->at++)
        in->at += *in->at == '\\' && in->at + 1 < in->end;
    found->value.end = in->at;
    return take(in, "\"");
}

/* All structured data; return the number of its parameters. Without any, nothing is taken.
 *
 * An element without parameters counts as one with the value `true`. Text such as `[main]` is an
 * element only if something else shows that: a number after `@`, a parameter, or a byte order mark. */
static u32 take_structured(struct span *in, struct parameter *parameter) {
    static const u8 TRUE[] = "true";
    struct span rest = *in, element, enterprise;
    u32 count = 0;
    bool is_sure = false;
    while (take(&rest, "[")) {
        if (count == PARAMETERS_MAX || !take_word(&rest, "@=]\"", NAME_BYTES_MAX, &element))
            return 0;
        if (take_word(&rest, "=]\"", NAME_BYTES_MAX, &enterprise))
            is_sure |= is_digit(enterprise.at[1]);
        if (take(&rest, "]")) {
            parameter[count++] = (struct parameter){element, {0}, {TRUE, TRUE + sizeof TRUE - 1}};
            continue;
        }
        for (is_sure = true; take(&rest, " "); parameter[count++].element = element)
            if (count == PARAMETERS_MAX || !take_parameter(&rest, &parameter[count]))
                return 0;
        if (!take(&rest, "]"))
            return 0;
    }
    if (!count || rest.at - in->at > STRUCTURED_BYTES_MAX)
        return 0;
    take_gap(&rest);
    if (!(take(&rest, BYTE_ORDER_MARK) || is_sure))
        return 0;
    *in = rest;
    return count;
}

static bool take_stamp(struct span *in, struct calendar calendar, struct message *m) {
    const u8 *start = in->at;
    if (!take_time(in, calendar, &m->instant))
        return false;
    m->field[STAMP] = (struct span){start, in->at};
    return true;
}

static bool read_5424(struct span in, struct calendar calendar, struct message *m,
                      struct parameter *found) {
    if (!take(&in, "1 "))
        return false;
    bool has_time = take_stamp(&in, calendar, m);
    if (!(has_time ? m->instant.form == ISO : m->priority != NO_PRIORITY && take(&in, "-")) ||
        !take(&in, " "))
        return false;
    for (struct span *field = m->field + HOST; field < m->field + LINE; field++) {
        if (!(take_word(&in, "", FIELD_BYTES_MAX, field) && take_gap(&in)))
            return false;
        if (field == m->field + PROGRAM && field->end[-1] == ':') /* the tag of RFC 3164 */
            return false;
        field->at += field->end - field->at == 1 && *field->at == '-';
    }
    struct span rest = in;
    if (take(&rest, "-") && take_gap(&rest))
        in = rest;
    else
        m->parameters = take_structured(&in, found);
    /* Some devices send nothing but structured data; it is then the line too. */
    m->field[LINE] = m->parameters && in.at == in.end ? rest : in;
    return true;
}

/* `program: `, `program[procid]: ` or `program[procid] `. Before `[procid]: `, the name may have
 * colons, as that of an image does. */
static bool take_tag(struct span *in, struct message *m) {
    struct span rest = *in, program, procid = {0};
    if (!take_word(&rest, "[:=\"{%,", FIELD_BYTES_MAX, &program))
        return false;
    struct span after = rest, more;
    int number;
    if (take_word(&after, "[=\"{%,", FIELD_BYTES_MAX - (program.end - program.at), &more) &&
        take(&after, "[") && take_number(&after, 1, 9, &number) && take(&after, "]: "))
        rest.at = program.end = more.end;
    bool has_procid = take(&rest, "["), is_number = true;
    for (const u8 *at = program.at; at < program.end; at++)
        is_number &= is_digit(*at);
    if (has_procid ? !(take_word(&rest, "]", FIELD_BYTES_MAX, &procid) && take(&rest, "]"))
                   : is_number)
        return false;
    bool has_colon = take(&rest, ":"), has_gap = take_gap(&rest);
    if (has_procid + has_colon + has_gap < 2)
        return false;
    m->field[PROGRAM] = program;
    m->field[PROCID] = procid;
    *in = rest;
    return true;
}

/* A name or an address, and a space. A level in this place begins the line. */
static bool take_host(struct span *in, struct message *m) {
    static const char LEVELS[] = "TRACE DEBUG INFO NOTICE WARN WARNING ERROR CRITICAL FATAL ";
    const u8 *at = in->at;
    while (at < in->end && (is_letter(*at) || is_digit(*at) || is_among(*at, "-._:")))
        at++;
    if (at == in->at || at - in->at > FIELD_BYTES_MAX || at == in->end || *at != ' ')
        return false;
    struct span host = {in->at, at - (at[-1] == ':' && (at - in->at < 2 || at[-2] != ':'))};
    if (*host.at < 'a' && is_listed(LEVELS, host))
        return false;
    m->field[HOST] = host;
    in->at = at + 1;
    return true;
}

/* The host's name once more, and a space. */
static bool take_again(struct span *in, struct span host) {
    struct span rest = *in;
    while (host.at < host.end && rest.at < rest.end && *rest.at == *host.at)
        host.at++, rest.at++;
    if (host.at < host.end || !take(&rest, " "))
        return false;
    *in = rest;
    return true;
}

/* Find a tag after one more word, such as a level or a model; both stay in the line. Prose may look
 * like that, so the tag needs the number of a process, or the word must be like `daemon.info` or
 * end with a colon. */
static void find_later_tag(struct span in, struct message *m) {
    static const char SEVERITIES[] = "emerg alert crit err warn warning notice info debug ";
    struct message found = {0};
    struct span word, severity;
    if (!(take_word(&in, "=\"{", FIELD_BYTES_MAX, &word) && take(&in, " ") && take_tag(&in, &found)))
        return;
    for (severity = (struct span){word.end, word.end}; severity.at > word.at && severity.at[-1] != '.';)
        severity.at--;
    struct span procid = found.field[PROCID];
    bool has_process = procid.at && is_digit(*procid.at) && procid.end[1] == ':';
    if (has_process || word.end[-1] == ':' ||
        (severity.at > word.at && is_listed(SEVERITIES, severity)))
        m->field[PROGRAM] = found.field[PROGRAM], m->field[PROCID] = procid;
}

static bool begins_with(struct span in, const char *text) { return take(&in, text); }

/* A timestamp, perhaps after Cisco's name of a card, such as `RP/0/RP0/CPU0:`, or its mark for a
 * clock that is not synchronized. */
static bool take_marked_stamp(struct span *in, struct calendar calendar, struct message *m) {
    struct span rest = *in, card;
    if (!(take_word(&rest, ":", NAME_BYTES_MAX, &card) && take(&rest, ":") &&
          card.end - card.at > 5 && begins_with((struct span){card.end - 5, card.end}, "/CPU")))
        rest = *in;
    take_any(&rest, "*.");
    if (!take_stamp(&rest, calendar, m))
        return false;
    *in = rest;
    return true;
}

/* Cisco's sequence number. */
static bool take_sequence(struct span *in) {
    struct span rest = *in;
    int number;
    if (!(take_number(&rest, 1, 9, &number) && take(&rest, ": ")))
        return false;
    *in = rest;
    return true;
}

/* Cisco's time since the start: `00:01:02: `, `1d02h: `, `3w4d: ` or `1y3w: `. */
static bool take_uptime(struct span *in) {
    struct span rest = *in, clock = *in;
    struct stamp unused = {0};
    int number;
    if (take_clock(&clock, &unused))
        rest = clock;
    else if (!(take_number(&rest, 1, 2, &number) && take_any(&rest, "ywd") &&
               take_number(&rest, 1, 2, &number) && take_any(&rest, "wdh")))
        return false;
    if (!take(&rest, ": "))
        return false;
    *in = rest;
    return true;
}

/* Cisco's code of a message, which has a severity between hyphens: `%LINK-3-UPDOWN`. */
static bool begins_with_code(struct span in) {
    struct span part;
    if (!take(&in, "%"))
        return false;
    while (take_word(&in, "-:", NAME_BYTES_MAX, &part) && take(&in, "-"))
        if (part.end - part.at == 1 && is_digit(*part.at))
            return true;
    return false;
}

/* What Cisco writes before a code, apart from a date. Nothing else tells `host: ` from a tag. */
static bool take_until_code(struct span *in, struct message *m) {
    struct span rest = *in;
    struct message found = *m;
    take_sequence(&rest);
    take_sequence(&rest);
    if (!take_uptime(&rest) && take_host(&rest, &found)) {
        take(&rest, ": ");
        take_sequence(&rest);
        take_uptime(&rest);
    }
    if (!begins_with_code(rest))
        return false;
    *in = rest, *m = found;
    return true;
}

/* Everything up to the end of the timestamp; the caller must restore the span and the message. */
static bool take_until_stamp(struct span *in, struct calendar calendar, struct message *m) {
    if (take(in, "1 ")) { /* the version of RFC 5424, without its other fields */
        const u8 *start = in->at;
        if (!take_unix_time(in, &m->instant))
            return take_stamp(in, calendar, m);
        m->field[STAMP] = (struct span){start, in->at};
        return true;
    }
    take(in, ": ");
    bool is_numbered = take_sequence(in);
    take_sequence(in);
    if (take_marked_stamp(in, calendar, m))
        return true;
    if (!take_host(in, m))
        return false;
    take_sequence(in);
    return take_marked_stamp(in, calendar, m) && (is_numbered || begins_with(*in, ": %"));
}

/* What follows the timestamp; return whether it shows that this is a header. */
static bool take_after_stamp(struct span *in, struct calendar calendar, struct message *m) {
    bool may_have_host = !take(in, ":");
    while (take(in, " "))
        continue;
    /* A device may add a more exact time. */
    struct message exact = *m;
    struct span rest = *in;
    if (m->instant.form == BSD && is_digit(*rest.at) && take_stamp(&rest, calendar, &exact) &&
        exact.instant.form == ISO && take(&rest, " "))
        *in = rest, *m = exact, m->instant.form = BSD;
    if ((may_have_host && take_until_code(in, m)) || take_tag(in, m))
        return true;
    if (may_have_host && !begins_with(*in, "last message repeated") && take_host(in, m)) {
        take_again(in, m->field[HOST]);
        if (!take(in, ": ") && !take_tag(in, m))
            find_later_tag(*in, m);
    }
    return m->field[PROGRAM].at || begins_with(*in, "%");
}

/* Applications begin their own lines with times too. So a time that is not syslog's begins a header
 * only if a tag follows; without a priority, that also holds for an ISO time. */
static void read_3164(struct span in, struct calendar calendar, struct message *m) {
    bool has_priority = m->priority != NO_PRIORITY;
    if (has_priority)
        take(&in, " ");
    struct message found = *m;
    struct span rest = in;
    if (take_until_stamp(&rest, calendar, &found) &&
        (take_after_stamp(&rest, calendar, &found) || found.instant.form == BSD ||
         (found.instant.form == ISO && has_priority)))
        in = rest, *m = found;
    else if (has_priority && !take_until_code(&in, m))
        take_tag(&in, m);
    m->field[LINE] = in;
}

static struct message message_of(struct span text, struct calendar calendar, struct parameter *found) {
    take(&text, BYTE_ORDER_MARK);
    struct span in = text;
    int priority;
    if (!(take(&in, "<") && take_number(&in, 1, 3, &priority) && take(&in, ">") &&
          priority <= PRIORITY_MAX))
        in = text, priority = NO_PRIORITY;
    struct message m = {.priority = priority};
    if (!read_5424(in, calendar, &m, found)) {
        m = (struct message){.priority = priority};
        read_3164(in, calendar, &m);
    }
    take(&m.field[LINE], BYTE_ORDER_MARK);
    return m;
}

/* Append the letters and digits of a name, with one underscore for each run of other bytes. */
static u8 *add_to_name(const u8 *start, u8 *to, struct span name) {
    for (bool has_gap = true; name.at < name.end; name.at++) {
        bool is_plain = is_letter(*name.at) || is_digit(*name.at);
        if (is_plain && has_gap && to > start)
            *to++ = '_';
        if (is_plain)
            *to++ = *name.at;
        has_gap = !is_plain;
    }
    return to;
}

/* Write `element_name`, and return its end. A repeated name gets `_2`, `_3` and so on. */
static u8 *write_name(u8 *start, struct parameter parameter, u64 *hashes, u32 number) {
    u8 *to = add_to_name(start, start, parameter.element);
    if (to == start)
        *to++ = 's', *to++ = 'd';
    to = add_to_name(start, to, parameter.name);
    hashes[number] = 0;
    for (const u8 *at = start; at < to; at++)
        hashes[number] = (hashes[number] ^ *at) * 0x100000001B3; /* FNV */
    u32 count = 1;
    for (u32 i = 0; i < number; i++)
        count += hashes[i] == hashes[number];
    if (count > 1) {
        *to++ = '_';
        if (count > 9)
            *to++ = '0' + count / 10;
        *to++ = '0' + count % 10;
    }
    return to;
}

static u8 *write_unescaped(u8 *to, struct span value) {
    for (; value.at < value.end; *to++ = *value.at++)
        value.at += *value.at == '\\' && is_among(value.at[1], "\"\\]");
    return to;
}

static void add_message(struct syslog *s, u32 row, struct frame frame) {
    struct parameter parameter[PARAMETERS_MAX];
    u64 hashes[PARAMETERS_MAX];
    struct span first = {s->data + frame.first_start, s->data + frame.first_end};
    struct message m = message_of(first, s->calendar, parameter);
    if (frame.first_start != frame.start)
        m.parameters = 0, m.field[LINE] = (struct span){s->data + frame.start, s->data + frame.end};
    s->priority[row] = m.priority, s->time[row] = m.instant.time, s->zone[row] = m.instant.zone;
    for (int i = 0; i < FIELDS; i++)
        add_text(&s->field[i], row, copy_to(&s->field[i], m.field[i]));
    for (u32 i = 0; i < m.parameters; i++, ++*s->pairs) {
        s->pair_row[*s->pairs] = row;
        add_text(&s->name, *s->pairs, write_name(s->name.to, parameter[i], hashes, i));
        add_text(&s->value, *s->pairs, write_unescaped(s->value.to, parameter[i].value));
    }
}

KERNEL(parse_syslog, struct syslog)(struct syslog *s) {
    *s->pairs = *s->name.offset = *s->value.offset = 0;
    for (int i = 0; i < FIELDS; i++)
        *s->field[i].offset = 0;
    for (u32 row = 0; row < s->rows; row++)
        add_message(s, row, s->frame[row]);
}
