/* Find the messages in received bytes; wire/syslog/frames.py has the grammar. */
#include "syslog_times.h"

enum { COUNT_DIGITS_MAX = 9, PRIORITY_BYTES_MAX = 5, HEADER_BYTES_MAX = 1024 };
static const u32 SKIP_LINE = UINT32_MAX;

enum kind { OPEN, CLOSED, DATAGRAM };

struct place { u32 start, end; };

struct framing {
    const u8 *data;
    /* `skip`: the bytes that are left of a truncated message, or SKIP_LINE. The first `header_size`
     * bytes were read before: they begin the message that further lines continue. */
    const struct segment { u32 size, kind, skip, header_size; } *segment;
    u32 segments, message_bytes_max;
    struct left { u32 size, skip; struct place header; } *left; /* what awaits more bytes */
    struct { u32 frames, truncated, unframed; } *count;
    /* `first`: the start of the message, of which the frame may be a further part. */
    struct frame { struct place text; u32 segment; struct place first; } *frame;
};

static bool is_end(u8 byte) { return byte == '\n' || byte == 0; }

static const u8 *line_end(const u8 *at, const u8 *end) {
    for (; at < end; at += STEP) {
        u32 found = wasm_i8x16_bitmask(equal(at, all('\n')) | equal(at, all(0)));
        if (found)
            return at + least(__builtin_ctz(found), end - at);
    }
    return end;
}

/* If a count and a priority follow, move past the count and return it; otherwise return 0. */
static u32 take_count(struct span *in) {
    u32 count = 0;
    const u8 *at = in->at;
    for (; at < in->end && at - in->at < COUNT_DIGITS_MAX && (u8)(*at - '0') < 10; at++)
        count = count * 10 + *at - '0';
    if (!count || in->end - at < 2 || at[0] != ' ' || at[1] != '<')
        return 0;
    in->at = at + 1;
    return count;
}

static struct span without_ends(struct span text) {
    while (text.at < text.end && (is_end(text.end[-1]) || text.end[-1] == '\r'))
        text.end--;
    return text;
}

/* Return the new frame; NULL if the text is empty. */
static struct frame *add_frame(struct framing *f, u32 segment, struct span text, bool is_cut) {
    text = without_ends(text);
    if ((u32)(text.end - text.at) > f->message_bytes_max) {
        is_cut = true;
        text.end = text.at + f->message_bytes_max;
        for (int i = 0; i < 3 && (*text.end & 0xC0) == 0x80; i++) /* whole UTF-8 characters */
            text.end--;
    }
    if (text.at >= text.end)
        return NULL;
    struct place place = {text.at - f->data, text.end - f->data};
    f->count->truncated += is_cut;
    f->frame[f->count->frames] = (struct frame){place, segment, place};
    return &f->frame[f->count->frames++];
}

static bool is_priority(const u8 *at, const u8 *end) {
    u32 size = 1, size_max = least(PRIORITY_BYTES_MAX, end - at);
    while (*at == '<' && size < size_max && (u8)(at[size] - '0') < 10)
        size++;
    return 1 < size && size < size_max && at[size] == '>';
}

/* Move past the rest of a message; return what is still to be skipped. */
static u32 skip_rest(struct framing *f, struct span *in, u32 skip, bool is_open) {
    if (skip == SKIP_LINE) {
        const u8 *end = line_end(in->at, in->end);
        bool is_whole = end < in->end;
        /* The last bytes wait, because the next ones may complete a priority. */
        for (; end - in->at > (is_open && !is_whole ? PRIORITY_BYTES_MAX : 0); in->at++)
            f->count->unframed += is_priority(in->at, end);
        in->at += is_whole;
        return is_whole ? 0 : SKIP_LINE;
    }
    u32 size = least(skip, in->end - in->at);
    in->at += size;
    return skip - size;
}

/* The message that further lines belong to, if any, and its last frame in this segment. */
struct open_message { struct place header; struct frame *last; };

static void add_line(struct framing *f, u32 segment, struct span text, struct open_message *open) {
    struct span start = text;
    struct stamp stamp;
    take(&start, "\xEF\xBB\xBF");
    if ((text = without_ends(text)).at == text.end)
        return;
    bool has_priority = is_priority(start.at, text.end);
    if (has_priority || !open->header.end || take_bsd(&start, &stamp, (struct calendar){0})) {
        *open = (struct open_message){.last = add_frame(f, segment, text, false)};
        if (has_priority && open->last) {
            open->header = open->last->text;
            open->header.end = least(open->header.end, open->header.start + HEADER_BYTES_MAX);
        }
    } else if (open->last && text.end - f->data - open->last->text.start <= f->message_bytes_max) {
        open->last->text.end = text.end - f->data;
        if (open->last->first.start == open->last->text.start)
            open->last->first = open->last->text;
    } else if ((open->last = add_frame(f, segment, text, false))) {
        open->last->first = open->header;
    }
}

static struct left split_stream(struct framing *f, u32 segment, struct span in) {
    bool is_open = f->segment[segment].kind == OPEN;
    u32 skip = f->segment[segment].skip, header_size = f->segment[segment].header_size;
    struct open_message open = {0};
    if (header_size)
        open.header = (struct place){in.at - f->data, in.at - f->data + header_size};
    in.at += header_size;
    while (!(skip = skip_rest(f, &in, skip, is_open)) && in.at < in.end) {
        struct span text = in;
        u32 count = take_count(&text);
        if (open.header.end && !is_priority(text.at, text.end)) /* a line such as `200 <html>` */
            count = 0, text = in;
        u32 size = text.end - text.at;
        text.end = count ? text.at + least(count, size) : line_end(text.at, text.end);
        bool is_whole = count ? count <= size : text.end < in.end;
        if (!is_whole && is_open && size <= f->message_bytes_max + COUNT_DIGITS_MAX + 1)
            break;
        if (count)
            add_frame(f, segment, text, !is_whole);
        else
            add_line(f, segment, text, &open);
        if (count || (is_whole && !*text.end)) /* a count or a NUL ends the message */
            open = (struct open_message){0};
        u32 taken = least(text.end - text.at, f->message_bytes_max);
        in.at = text.at + taken;
        skip = count ? count - taken : SKIP_LINE;
    }
    return (struct left){in.end - in.at, skip, open.header};
}

KERNEL(frame_syslog, struct framing)(struct framing *f) {
    f->count->frames = f->count->truncated = f->count->unframed = 0;
    struct span in = {.end = f->data};
    for (u32 i = 0; i < f->segments; i++) {
        in = (struct span){in.end, in.end + f->segment[i].size};
        if (f->segment[i].kind == DATAGRAM) {
            struct span text = in;
            u32 count = take_count(&text);
            add_frame(f, i, count == (u32)(text.end - text.at) ? text : in, false);
        } else {
            f->left[i] = split_stream(f, i, in);
        }
    }
}
