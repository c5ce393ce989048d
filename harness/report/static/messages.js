/* The messages between servers, as columns sorted by the time sent (see report/chart/messages.py). main.js loads them.

   `took` is -1 for a message that never arrived. `content` is an index into `contents`, whose entries are [kind, text,
   label]. */
import { lastAtMost, sum, unpack } from './columns.js';
import { run } from './run.js';

export const messages = { sent: [], took: [], source: [], target: [], content: [], contents: [], longestTrip: 0 };

export const readMessages = async () => {
  const { s, w, f, o, k, contents } = await unpack('messages');
  Object.assign(messages, { sent: sum(s), took: sum(w), source: sum(f), target: sum(o), content: sum(k), contents });
  messages.longestTrip = messages.took.reduce((limit, took) => Math.max(limit, took), 0);
};

const ROUTINE = new Set(['PING', 'PROPOSAL', 'ACK', 'COMMIT', 'INFORM', 'REQUEST', 'SYNC', 'REVALIDATE']);
const contentOf = (m) => messages.contents[messages.content[m]];
export const isRoutine = (m) => ROUTINE.has(contentOf(m)[0]);
export const isVote = (m) => contentOf(m)[0] === 'vote' || contentOf(m)[0] === 'introduction';
export const arrived = (m) => messages.took[m] >= 0;
export const arrival = (m) => messages.sent[m] + messages.took[m];

export const messageLabel = (m) => contentOf(m)[2];
export const describeMessage = (m) =>
  `${run.hosts[messages.source[m]].name} to ${run.hosts[messages.target[m]].name}: ${contentOf(m)[1]}`;

/* Returns the indexes of the included messages that overlap the window, even if they were sent long before it. Returns
   null if there are more than `limit`. */
export const messagesIn = (from, until, isIncluded, limit) => {
  const { sent, took, longestTrip } = messages;
  const matches = [];
  for (let m = lastAtMost(sent, from - longestTrip - 1) + 1; m < sent.length && sent[m] <= until; m++) {
    if (sent[m] + Math.max(took[m], 0) < from || !isIncluded(m)) continue;
    if (matches.length >= limit) return null;
    matches.push(m);
  }
  return matches;
};
