/** Types shared by the modules. Only the type checker reads this file. */

type Labels = Record<string, string>;

/** A log line as the API returns it; `fields` and `summary` cache what was parsed from it. */
interface Entry {
  /** Names the stored line. A line of a tail has none. */
  id?: string;
  ns: string;
  line: string;
  level: string;
  stream: Labels;
  metadata: Labels;
  parsed: Labels;
  fields?: Labels;
  summary?: { message: string; rest: string; highlight: RegExp | null };
}

interface TimeRange {
  fromMs: number;
  toMs: number;
  stepMs?: number;
  /** Fail rather than return a partial response. */
  isStrict?: boolean;
}

/** One page of a log query, between two times in nanoseconds. */
interface Page {
  start: string;
  end: string;
  limit: number;
  /** The id of the line with which the page begins, or after which it begins. */
  at?: string;
  after?: string;
  isNewestFirst?: boolean;
  isStrict?: boolean;
}

interface Series {
  /** Shown instead of the labels. */
  name?: string;
  labels: Labels;
  points: [ms: number, value: number][];
}

/** What a filter or a graph can refer to. A parsed field needs parser stages before it. */
interface Field {
  name: string;
  source: "label" | "metadata" | "parsed";
}

/** A field as `insights/fields` describes it. */
interface SampledField extends Field {
  type: "string" | "number" | "duration" | "bytes";
  /** The parsers that the query lacks for this field, and the same as LogQL. */
  parsers: string[];
  stages: string;
  lines: number;
  distinct: number;
  percentiles: Record<string, number> | null;
  values: { value: string; lines: number; share: number }[];
}

/** A matcher, or a stage with those that support it; `text` is what users see. */
interface Condition {
  start: number;
  end: number;
  text: string;
  isMatcher: boolean;
  tests: FieldTest[];
}

/** A comparison in a condition. The operator `:` stands for a pair that is searched as text. */
interface FieldTest {
  start: number;
  end: number;
  name: string;
  op: string;
  value: string;
}

/** Why a query has no lines. Without a `condition`, `before` is set if it does have some. */
interface Diagnosis {
  condition?: Condition;
  /** The log query up to the condition, and its response from `insights/fields`. */
  before?: string;
  sample?: object;
  parts?: HTMLElement[];
  /** The condition cannot see a field that it tests. */
  isMistake?: boolean;
}

/** A part of a search: a group, which has `join` and `children`, or a term. */
interface SearchNode {
  join?: string;
  children?: SearchNode[];
  /** The children were typed next to each other, without AND. */
  isImplicit?: boolean;
  isNegated?: boolean;
  text?: string;
  isQuoted?: boolean;
  name?: string;
  op?: string;
  value?: string;
  /** What the term tests; without it, the term is text. */
  field?: Field;
}

interface WindowEventMap {
  warning: CustomEvent<string>;
}
