/* Formats times and numbers. Times are in microseconds. */
import { display } from './layers.js';
import { run } from './run.js';

/* Formats a time in the run, with enough decimals to distinguish times that are `step` apart. */
export const timestamp = (us, step = 1000) => {
  const digits = step >= 1e6 ? 0 : step >= 1e5 ? 1 : step >= 1e4 ? 2 : step >= 1e3 ? 3 : 6;
  if (display.clock) return display.clock.format(us, digits, step);
  const sign = us < 0 ? '−' : '';
  const s = Math.abs(us) / 1e6;
  if (run.end <= 600e6 || s < 599.9995) return `${sign}${s.toFixed(digits)} s`;
  const rounded = Number(s.toFixed(digits));
  const seconds = (rounded % 60).toFixed(digits).padStart(digits ? digits + 3 : 2, '0');
  const minutes = Math.floor(rounded / 60);
  if (minutes < 60) return `${sign}${minutes}:${seconds}`;
  return `${sign}${Math.floor(minutes / 60)}:${String(minutes % 60).padStart(2, '0')}:${seconds}`;
};

/* Formats a duration. */
export const duration = (us) => {
  if (us < 1000) return `${us.toFixed(0)} µs`;
  if (us < 1e4) return `${(us / 1e3).toFixed(1)} ms`;
  const ms = Math.round(us / 1e3);
  if (ms < 1000) return `${ms} ms`;
  const tenths = Math.round(ms / 100); // the verdict rounds the same way
  if (tenths < 600) return `${(tenths / 10).toFixed(1)} s`;
  const seconds = Math.round(us / 1e6);
  if (display.clock && seconds >= 3600) return `${Math.floor(seconds / 3600)} h ${Math.floor(seconds / 60) % 60} min`;
  return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
};

export const zxid = (high, low) => (high < 0 ? '–' : `0x${high.toString(16)}${low.toString(16).padStart(8, '0')}`);
/* Returns a host's name, followed by its role unless it is an ordinary server. */
export const withRole = ({ name, label }) => (label ? `${name} (${label})` : name);
export const orDash = (number) => (number < 0 ? '–' : String(number));
/* Returns an entry of a string table. A negative index means that the table was full. */
export const lookUp = (table, index) => (index < 0 ? 'omitted; see history.jsonl' : table[index]);
export const plural = (n, one, many = `${one}s`) => `${n} ${n === 1 ? one : many}`;
