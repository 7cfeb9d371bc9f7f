/* Find the variables that may change what a regular expression matches. The automaton is that of
 * logql/shapes/automata.py, and the argument is in logql/shapes/match_rule.py. */
#include "shapes.h"

enum { POSITIONS_MAX = 128, CLASSES = 64, LOOKAHEAD = 3 };

typedef v128_t positions; /* one bit for each */

struct automaton {
    positions starts, ends, certain_ends, skipping;
    positions may[256], must[256]; /* by the first byte of a character */
    positions follow[POSITIONS_MAX];
};

/* What an automaton can do with the values of an alphabet. */
struct passage {
    positions any, first, last; /* may match such a character */
    positions skipping;         /* take any value as a whole */
    positions idle;             /* may follow a match that began in a value */
    u8 sample[MARK_BYTES];
    u32 sample_size, is_in_word, may_hold_match;
};

/* The positions that may have matched a character or a variable. */
struct visit {
    positions reached;
    const u8 *mark; /* NULL for a character */
};

struct matching {
    struct rule rule;
    u32 alphabets;
    const struct automaton *automaton;
    u32 is_anchored, has_boundaries, wants_span;
    const u64 *word_classes;
    struct passage *passage; /* scratch, for each alphabet */
    struct visit *visits;    /* scratch, two for each byte of a text */
    u8 *sample;              /* as large as the texts */
    i64 *offset;
};

static struct matching m;
static struct automaton a;
static positions before[POSITIONS_MAX], restarts;
static const positions NOWHERE;

static inline bool some(positions set) { return wasm_v128_any_true(set); }

static inline positions only(u32 position) {
    u64 bit = 1ull << position % 64;
    return position < 64 ? wasm_u64x2_make(bit, 0) : wasm_u64x2_make(0, bit);
}

static inline positions linked(const positions *links, positions set) {
    positions found = NOWHERE;
    for (u64 low = wasm_u64x2_extract_lane(set, 0); low; low &= low - 1)
        found |= links[__builtin_ctzll(low)];
    for (u64 high = wasm_u64x2_extract_lane(set, 1); high; high &= high - 1)
        found |= links[64 + __builtin_ctzll(high)];
    return found;
}

/* Add the allowed positions to which any number of links lead. */
static inline positions closure(const positions *links, positions set, positions allowed) {
    for (positions added = set; some(added); set |= added)
        added = linked(links, added) & allowed & ~set;
    return set;
}

/* ---- Tables. */

static struct { positions may, must; u8 byte; } class[CLASSES];
static positions others_after[POSITIONS_MAX];

static void prepare_automaton(void) {
    for (u32 i = 0; i < CLASSES; i++)
        class[i].may = NOWHERE, class[i].must = ~NOWHERE;
    for (u32 byte = 0; byte < 256; byte++) {
        u32 i = __builtin_ctzll(m.rule.class_of[byte]);
        class[i].may |= a.may[byte];
        class[i].must &= a.must[byte];
        class[i].byte = byte;
    }
    __builtin_memset(before, 0, sizeof before);
    for (u32 from = 0; from < POSITIONS_MAX; from++) {
        others_after[from] = a.follow[from] & ~only(from);
        for (u32 to = 0; to < POSITIONS_MAX && some(a.follow[from]); to++)
            if (some(a.follow[from] & only(to)))
                before[to] |= only(from);
    }
}

/* Tables for `by_halves`: which ASCII bytes may be at offset n of a match. The positions at which
 * a match starts take turns at the eight bits. */
static union table { v128_t all; u8 of[STEP]; } lower[LOOKAHEAD], upper[LOOKAHEAD];

static void prepare_lookahead(void) {
    __builtin_memset(lower, 0, sizeof lower);
    __builtin_memset(upper, 0, sizeof upper);
    for (u32 start = 0, turn = 0; start < POSITIONS_MAX; start++) {
        positions nth = a.starts & only(start);
        if (!some(nth))
            continue;
        u8 bit = 1 << turn++ % 8;
        bool may_have_ended = false;
        for (u32 n = 0; n < LOOKAHEAD; n++, nth = linked(a.follow, nth)) {
            for (u32 byte = 0; byte < 0x80; byte++)
                if (may_have_ended || some(nth & a.may[byte]))
                    lower[n].of[byte % 16] |= bit, upper[n].of[byte / 16] |= bit;
            may_have_ended |= some(nth & a.ends);
        }
    }
}

static u8 *write_example(u8 *to, u64 classes) {
    u8 byte = class[__builtin_ctzll(classes) % CLASSES].byte;
    return write_utf8(to, byte < 0x80 ? byte : 0xE9);
}

static struct passage passage_of(struct alphabet alphabet) {
    struct passage p = {.skipping = a.skipping};
    for (u32 i = 0; i < CLASSES; i++) {
        if (!(alphabet.any >> i & 1))
            continue;
        p.any |= class[i].may;
        p.first |= alphabet.first >> i & 1 ? class[i].may : NOWHERE;
        p.last |= alphabet.last >> i & 1 ? class[i].may : NOWHERE;
        p.skipping &= class[i].must;
    }
    positions begun = closure(a.follow, a.starts & p.any, p.any);
    p.idle = linked(a.follow, begun & p.last);
    p.may_hold_match = some(begun & a.ends);
    u8 *end = write_example(write_example(p.sample, alphabet.first), alphabet.last);
    p.sample_size = end - p.sample;
    p.is_in_word = !((alphabet.first | alphabet.last) & ~*m.word_classes);
    if (m.has_boundaries && alphabet.any & ~*m.word_classes)
        p.skipping = NOWHERE;
    return p;
}

/* For `among`: the ASCII bytes that may follow a variable in which a match starts. */
static union table followers;

static void prepare_passages(void) {
    positions idle = NOWHERE;
    bool may_hold_match = false;
    for (u32 i = 0; i < m.alphabets; i++) {
        m.passage[i] = passage_of(m.rule.alphabet[i]);
        idle |= m.passage[i].idle;
        may_hold_match |= m.passage[i].may_hold_match;
    }
    followers.all = all(0);
    for (u32 byte = 0; byte < 0x80; byte++)
        if (may_hold_match || some(idle & a.may[byte]))
            followers.of[byte % 16] |= 1 << byte / 16;
}

/* ---- One text. */

static inline const struct passage *passage_at(u32 text, const u8 *mark) {
    return &m.passage[alphabet_at(&m.rule, text, mark)];
}

static inline v128_t beyond_ascii(const u8 *at) {
    return wasm_i8x16_lt(wasm_v128_load(at), all(0));
}

static inline v128_t may_be_nth(const u8 *at, u32 n) {
    return by_halves(at + n, lower[n].all, upper[n].all) | beyond_ascii(at + n);
}

static inline bool may_start(u32 text, const u8 *at) {
    if (*at != MARK)
        return some(a.starts & a.may[*at]);
    const struct passage *p = passage_at(text, at);
    return p->may_hold_match || at[MARK_BYTES] == MARK || some(p->idle & a.may[at[MARK_BYTES]]);
}

/* Skip the characters and variables at which no match can start. */
static inline const u8 *next_start(u32 text, const u8 *at, const u8 *end) {
    for (; at < end; at += STEP) {
        v128_t bytes = wasm_v128_load(at), ascii = by_halves(at, lower[0].all, upper[0].all);
        ascii &= may_be_nth(at, 1) & may_be_nth(at, 2);
        v128_t follows = among(at + MARK_BYTES, followers.all) | beyond_ascii(at + MARK_BYTES);
        v128_t others = wasm_u8x16_ge(bytes, all(0xC0)) & (follows | ~equal(at, all(MARK)));
        u32 found = bits_of(wasm_i8x16_ne(ascii | others, all(0)));
        for (; found && at + __builtin_ctz(found) < end; found &= found - 1)
            if (may_start(text, at + __builtin_ctz(found)))
                return at + __builtin_ctz(found);
    }
    return end;
}

static bool is_certain; /* every line of the text matches, and nothing else is wanted */
static const u8 *last_matched; /* the last character or mark at which a match may end */

/* Run the automaton for all values at once, and record its visits; return where they end. */
static struct visit *run_forward(u32 text, struct span shape) {
    struct visit *visit = m.visits, *matched = visit;
    positions may = NOWHERE, must = NOWHERE, starts = a.starts, later = restarts;
    is_certain = false;
    for (const u8 *at = shape.at; at < shape.end; at++, starts = later) {
        if (is_continuation(*at))
            continue;
        if (!some(may)) {
            at = some(later) ? next_start(text, at, shape.end) : at;
            if (at == shape.end || !some(starts))
                break;
            visit = matched; /* the visits since then have led nowhere */
            *visit++ = (struct visit){NOWHERE, NULL};
        }
        positions reached = linked(a.follow, may) | starts;
        must = linked(a.follow, must) | starts;
        if (*at == MARK) {
            const struct passage *p = passage_at(text, at);
            reached = closure(a.follow, (reached & p->first) | (later & p->any), p->any);
            may = reached & p->last;
            must &= p->skipping;
        } else {
            may = reached &= a.may[*at];
            must &= a.must[*at];
        }
        *visit++ = (struct visit){reached, *at == MARK ? at : NULL};
        if (some(reached & a.ends))
            matched = visit, last_matched = at;
        if (some(must & a.certain_ends)) {
            if ((is_certain = !m.wants_span))
                break;
            later = NOWHERE; /* a match that starts later is not the first */
        }
    }
    return matched;
}

/* Find the positions that lead to a match, and doubt the variables that these do not skip. */
static void run_backward(u32 text, const struct visit *visit) {
    for (positions next = NOWHERE; visit-- > m.visits;) {
        positions reached = visit->reached, leading = linked(before, next);
        if (!visit->mark) {
            next = reached & (leading | a.ends);
            continue;
        }
        const struct passage *p = passage_at(text, visit->mark);
        positions live = closure(before, reached & ((leading & p->last) | a.ends), reached);
        if (some(live & (~p->skipping | linked(others_after, live))))
            doubt(&m.rule, text, visit->mark);
        next = live & p->first;
    }
}

static u8 *write_sample(u8 *to, u32 text, struct span rest) {
    for (const u8 *at; (at = next_mark(rest.at, rest.end)) < rest.end; rest.at = at + MARK_BYTES) {
        const struct passage *p = passage_at(text, at);
        if (m.has_boundaries && !p->is_in_word)
            doubt(&m.rule, text, at);
        to = copy(copy(to, rest.at, at - rest.at), p->sample, p->sample_size);
    }
    return copy(to, rest.at, size_of(rest));
}

/* The sample of a text is one possible line of it, or empty if no such line matches. */
KERNEL(doubt_matches, struct matching)(struct matching *given) {
    m = *given;
    a = *m.automaton;
    restarts = m.is_anchored ? NOWHERE : a.starts;
    begin_rule(&m.rule);
    prepare_automaton();
    prepare_lookahead();
    prepare_passages();
    u8 *to = m.sample;
    m.offset[0] = 0;
    for (u32 text = 0; text < m.rule.shapes.texts.count; m.offset[++text] = to - m.sample) {
        struct span shape = string_at(&m.rule.shapes.texts, text);
        struct visit *end = run_forward(text, shape);
        if (end == m.visits)
            continue;
        if (!is_certain)
            run_backward(text, end);
        if (some(a.certain_ends)) { /* without assertions, nothing after the matches counts */
            const u8 *cut = last_matched + 1;
            while (cut < shape.end && is_continuation(*cut))
                cut++;
            shape.end = cut;
        }
        to = write_sample(to, text, shape);
    }
}
