"""Lines that mix formats, scripts, colours and errors, with many that are alike."""

import json

TEXTS = [
    "order {n} paid",
    "order {word} paid",
    "order cancelled paid",
    "user {word} has left",
    "订单{n}扣款失败，网关超时",
    "用户{word}登录成功",
    "注文{n}の支払いが完了しました",
    "заказ {n} оплачен",
    "заказ {word} оплачен сегодня",
    "คำสั่งซื้อ {n} สำเร็จ",
    "😀 {n}",
    "\x1b[31mERROR\x1b[0m disk {n} is full",
    "\x1b[1;32m{word}\x1b[m is up now",
    "}}",
    "",
    'say "{word}" to `them`',
    "<#> <_> <error> <<> <*> {word}",
    "a\\b\\u00e9 {n}\n\tat x",
    "took {n}µs on Dec {n}",
    "{word} " * 150,
    "{word}",
    "\U0010fffa \U0010fffd{word}",
]
WORDS = ["ann", "bo", "cy", "di", "ed", "张三", "李四", "иван", "x7", "é", "王小明同学"]
ERRORS = [
    "no route to 10.0.0.{n}",
    "cannot reach {word}",
    "{word}",
    "none",
    "{n}",
    "超时{n}秒",
    "ValueError: {word}\n    at pay (/app/till.js:3:17)",
    "{word} {word} {word}, {word}",
]


def mixed_lines(rng, count):
    texts = rng.sample(TEXTS, 8)
    return [_line(rng, rng.choice(texts)) for _ in range(count)]


def _filled(rng, text):
    return text.format(n=rng.randrange(1_000), word=rng.choice(WORDS))


def _line(rng, text):
    fields = {"level": "info", "msg": _filled(rng, text)}
    if rng.random() < 0.3:
        fields[rng.choice(["err", "error", "reason"])] = _filled(
            rng, rng.choice(ERRORS)
        )
    pairs = [f"{k}={json.dumps(v, ensure_ascii=False)}" for k, v in fields.items()]
    return rng.choice(
        [
            fields["msg"],
            f"10:00:{rng.randrange(60):02} INFO {fields['msg']} {' '.join(pairs[2:])}",
            " ".join(pairs),
            json.dumps(fields),
            json.dumps(fields, ensure_ascii=False),
            json.dumps({"log": json.dumps(fields) + "\n"}),
        ]
    )
