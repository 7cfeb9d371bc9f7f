/* Read the timestamps of syslog messages, for syslog_frames.c and syslog_messages.c.
 *
 * A function `take…` moves the span's start past what it has read. After a failure the span is
 * unchanged, unless the comment says that the caller must restore it. */
#ifndef SYSLOG_TIMES_H
#define SYSLOG_TIMES_H

#include "bytes.h"

enum zone { NO_TIME, KNOWN_ZONE, NO_ZONE, NAMED_ZONE };
enum form { NO_FORM, BSD, ISO, OTHER_FORM };
enum { YEAR_MIN = 1970, YEAR_MAX = 2200, OFFSET_HOURS_MAX = 15 };

/* Today's date, and the known names of zones, each followed by a space. */
struct calendar { int year, month; const char *zone_names; };
struct stamp { int year, month, day, second, nanos, offset_s; enum zone zone; enum form form; };
struct instant { i64 time; enum zone zone; enum form form; };

static inline bool is_digit(u8 byte) { return (u8)(byte - '0') < 10; }

static inline bool is_letter(u8 byte) { return (u8)((byte | 0x20) - 'a') < 26; }

static bool take(struct span *in, const char *text) {
    const u8 *at = in->at;
    for (; *text; at++, text++)
        if (at == in->end || *at != (u8)*text)
            return false;
    in->at = at;
    return true;
}

static bool is_among(u8 byte, const char *bytes) {
    while (*bytes && (u8)*bytes != byte)
        bytes++;
    return *bytes;
}

/* One of the bytes. */
static bool take_any(struct span *in, const char *bytes) {
    bool is_found = in->at < in->end && is_among(*in->at, bytes);
    in->at += is_found;
    return is_found;
}

static bool take_number(struct span *in, int digits_min, int digits_max, int *number) {
    int count = 0, value = 0;
    for (; count < digits_max && in->at + count < in->end && is_digit(in->at[count]); count++)
        value = value * 10 + in->at[count] - '0';
    if (count < digits_min)
        return false;
    in->at += count;
    *number = value;
    return true;
}

static void take_fraction(struct span *in, struct stamp *stamp) {
    if (take_any(in, ".,"))
        for (int scale = 100000000; in->at < in->end && is_digit(*in->at); scale /= 10)
            stamp->nanos += (*in->at++ - '0') * scale;
}

/* `15:04:05[.999]`; the caller must restore the span. */
static bool take_clock(struct span *in, struct stamp *stamp) {
    int hour, minute, second;
    if (!(take_number(in, 1, 2, &hour) && take(in, ":") && take_number(in, 2, 2, &minute) &&
          take(in, ":") && take_number(in, 2, 2, &second)))
        return false;
    stamp->second = hour * 3600 + minute * 60 + second;
    take_fraction(in, stamp);
    return hour < 24 && minute < 60 && second <= 60;
}

static inline bool ends_word(struct span in) { return in.at == in.end || *in.at == ' ' || *in.at == ':'; }

/* `+07:00`, `+0700` or `+07`; with `digits_min` 1 also `+7`. */
static bool take_offset(struct span *in, int digits_min, struct stamp *stamp) {
    struct span rest = *in, clock;
    int sign = take(&rest, "+") ? 1 : -take(&rest, "-"), hours, minutes = 0;
    if (!(sign && take_number(&rest, digits_min, 2, &hours)))
        return false;
    clock = rest;
    take(&clock, ":");
    if (take_number(&clock, 2, 2, &minutes))
        rest = clock;
    if (hours > OFFSET_HOURS_MAX || minutes >= 60 || !ends_word(rest))
        return false;
    stamp->offset_s = sign * (hours * 3600 + minutes * 60);
    *in = rest;
    return true;
}

/* `names` has a space after each name, and ends with NUL. */
static bool is_listed(const char *names, struct span word) {
    for (; *names; names++) {
        const u8 *at = word.at;
        while (at < word.end && *at == (u8)*names)
            at++, names++;
        if (at == word.end && *names == ' ')
            return true;
        while (*names != ' ')
            names++;
    }
    return false;
}

static struct span take_capitals(struct span *in) {
    struct span word = {in->at, in->at};
    while (word.end < in->end && (u8)(*word.end - 'A') < 26)
        word.end++;
    in->at = word.end;
    return word;
}

/* An offset, perhaps after a space, `UTC` or `GMT`; or a name. A name that is not known counts only
 * before Cisco's `: %`, which tells it from that of a program. */
static void take_zone(struct span *in, struct calendar calendar, struct stamp *stamp) {
    struct span rest = *in;
    take(&rest, " ");
    struct span name = take_capitals(&rest), after = rest;
    bool has_name = name.at < name.end, is_utc = has_name && is_listed("Z UTC GMT ", name);
    if (is_utc)
        take(&after, " ");
    if ((is_utc || !has_name) && take_offset(&after, has_name ? 1 : 2, stamp)) {
        stamp->zone = KNOWN_ZONE, *in = after;
        if (take(&after, " DST") && ends_word(after))
            *in = after;
    } else if (has_name && ends_word(rest) &&
               (is_listed(calendar.zone_names, name) || take(&after, ": %"))) {
        stamp->zone = is_utc ? KNOWN_ZONE : NAMED_ZONE, *in = rest;
    }
}

/* `2006-01-02T15:04:05[.999]`, or with other separators; the caller must restore the span. */
static bool take_iso(struct span *in, struct stamp *stamp) {
    if (!(take_number(in, 4, 4, &stamp->year) && take_any(in, "-/:") &&
          take_number(in, 2, 2, &stamp->month) && take_any(in, "-/:") &&
          take_number(in, 2, 2, &stamp->day)))
        return false;
    stamp->form = take(in, "T") ? ISO : OTHER_FORM;
    return (stamp->form == ISO || take_any(in, " -")) && take_clock(in, stamp);
}

/* A space and a year, if a space follows, perhaps after a colon; `2001:db8::` is a host. */
static void take_year(struct span *in, struct stamp *stamp) {
    struct span rest = *in;
    int year;
    if (take(&rest, " ") && take_number(&rest, 4, 4, &year) && YEAR_MIN <= year && year <= YEAR_MAX &&
        (*rest.at == ' ' || (*rest.at == ':' && rest.at[1] == ' ')) && rest.at < rest.end) {
        stamp->year = year;
        *in = rest;
    }
}

static bool take_month(struct span *in, int *month) {
    static const char MONTHS[12][5] = {"Jan ", "Feb ", "Mar ", "Apr ", "May ", "Jun ",
                                       "Jul ", "Aug ", "Sep ", "Oct ", "Nov ", "Dec "};
    for (*month = 1; *month <= 12; ++*month)
        if (take(in, MONTHS[*month - 1]))
            return true;
    return false;
}

/* `[2006] Jan _2 [2006] 15:04:05[.999] [2006]`; the caller must restore the span. */
static bool take_bsd(struct span *in, struct stamp *stamp, struct calendar calendar) {
    int year = 0;
    if ((take_number(in, 4, 4, &year) && !take(in, " ")) || !take_month(in, &stamp->month))
        return false;
    /* Without a year, it is the latest in which the month is at most the next one. */
    int ahead = stamp->month - calendar.month;
    stamp->year = year ? year : calendar.year + (ahead == -11) - (ahead > 1);
    stamp->form = BSD;
    take(in, " ");
    if (!take_number(in, 1, 2, &stamp->day))
        return false;
    take_year(in, stamp);
    if (!(take(in, " ") && take_clock(in, stamp)))
        return false;
    take_year(in, stamp);
    return true;
}

/* The days from 1970 to the first of a month; month 13 is the next January. */
static int days_until(int year, int month) {
    if (month < 3) /* count years from March, so that the leap day is the last one */
        year--, month += 12;
    return year * 365 + year / 4 - year / 100 + year / 400 + (153 * (month - 3) + 2) / 5 - 719468;
}

/* `1136214245[.999]`. */
static inline bool take_unix_time(struct span *in, struct instant *found) {
    struct span rest = *in;
    struct stamp stamp = {0};
    int high, low;
    if (!(take_number(&rest, 5, 5, &high) && take_number(&rest, 5, 5, &low) && high < 70000))
        return false;
    take_fraction(&rest, &stamp);
    if (!ends_word(rest))
        return false;
    *found = (struct instant){(high * 100000ll + low) * 1000000000 + stamp.nanos, KNOWN_ZONE, ISO};
    *in = rest;
    return true;
}

/* A timestamp with its zone, which is NO_TIME if the date does not exist. */
static inline bool take_time(struct span *in, struct calendar calendar, struct instant *found) {
    struct span rest = *in;
    struct stamp stamp = {.zone = NO_ZONE};
    if (!take_iso(&rest, &stamp) && (rest = *in, !take_bsd(&rest, &stamp, calendar)))
        return false;
    take_zone(&rest, calendar, &stamp);
    if (stamp.form == BSD)
        take_year(&rest, &stamp);
    *in = rest;
    *found = (struct instant){.form = stamp.form};
    i64 days = days_until(stamp.year, stamp.month) + stamp.day - 1;
    if (YEAR_MIN <= stamp.year && stamp.year <= YEAR_MAX && stamp.month && stamp.month <= 12 &&
        stamp.day && days < days_until(stamp.year, stamp.month + 1)) {
        found->time = (days * 86400 + stamp.second - stamp.offset_s) * 1000000000 + stamp.nanos;
        found->zone = stamp.zone;
    }
    return true;
}

#endif
