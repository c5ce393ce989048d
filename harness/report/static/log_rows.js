/* The rows of the servers' logs, as report/log_excerpt.py writes them: in order of time, each a line or a gap. */
import { lastAtMost, sum, unpack } from './columns.js';
import { element } from './elements.js';

export const LEVELS = ['error', 'warn', 'info', 'debug'];
const ESTIMATED = 4;
const PROOF = 8;

/* A file has the `numbers` of its lines and their `rows`, and its `ops` with the numbers of their `sources`. */
export const logs = { files: [], t: [] };

/* The row that has this line of a file, or the gap that it is in. */
export const rowOf = (file, number) => file.rows[Math.max(0, lastAtMost(file.numbers, number))];

export const readLogs = async () => {
  const data = await unpack('logs');
  const files = data.files.map((file) => {
    const [numbers, ops, sources] = [file.numbers, file.ops, file.sources].map(sum);
    return { ...file, numbers, ops, sources, rows: [] };
  });
  const number = data.file.map((index, row) => files[index].numbers[files[index].rows.push(row) - 1]);
  const op = new Float64Array(number.length).fill(-1);
  Object.assign(logs, data, { files, number, op, t: sum(data.t), missing: sum(data.missing) });
  for (const file of files) {
    file.ops.forEach((index, k) => {
      const row = rowOf(file, file.sources[k]);
      if (!logs.missing[row]) op[row] = index;
    });
  }
};

export const lineAt = (row) => {
  const [flags, text, message] = [logs.flags[row], logs.text[row], logs.message[row]];
  return {
    file: logs.files[logs.file[row]],
    number: logs.number[row],
    t: logs.t[row],
    level: LEVELS[flags % ESTIMATED],
    isEstimated: Boolean(flags & ESTIMATED),
    isProof: Boolean(flags & PROOF),
    missing: logs.missing[row],
    op: logs.op[row],
    text,
    message: typeof message === 'number' ? text.slice(message) : message,
  };
};

/* The rows of these `hosts` that match `pattern`, if there is one.  `level` is the index of the lowest, or 'ops'. */
export const rowsWith = (hosts, level, pattern) => {
  const isShown = logs.files.map((file) => hosts.has(file.host));
  const lowest = Number(level);
  const hasLevel = (row) => (level === 'ops' ? logs.op[row] >= 0 : logs.flags[row] % ESTIMATED <= lowest);
  const matches = (text) => typeof text === 'string' && pattern.test(text);
  const hasText = (row) => matches(logs.text[row]) || matches(logs.message[row]);
  const rows = [];
  for (let row = 0; row < logs.t.length; row++) {
    if (!isShown[logs.file[row]]) continue;
    if (logs.missing[row] ? !pattern && lowest >= 2 : hasLevel(row) && (!pattern || hasText(row))) rows.push(row);
  }
  return rows;
};

/* The line that an op came from, as {file, number}; null if there is none. */
export const sourceOf = (op) => {
  for (const file of logs.files) {
    const k = lastAtMost(file.ops, op);
    if (file.ops[k] === op) return { file, number: file.sources[k] };
  }
  return null;
};

/* A link to the line that an op came from, in a list that is empty if there is none.  logs.js follows it. */
export const logLinks = (op) => {
  const source = sourceOf(op);
  if (!source) return [];
  const link = element('a', `${source.file.path}:${source.number}`, 'log');
  link.href = `#log-op-${op}`;
  return [link];
};
