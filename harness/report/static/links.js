/* The page's own links: to ops, times, violations; parts that are inserted later; buttons that copy. */
import { focusTimeline } from './commands.js';
import { byId, element } from './elements.js';
import { showGroup } from './groups.js';
import { showOp } from './history.js';
import { goToExplanation, goToTime, goToViolation } from './navigation.js';

const COPIED_MS = 1500;

/* The group that a link is about: that of the element around it, or else the one that the page opens with. */
const groupOf = (link) => Number(link.closest('[data-group]')?.dataset.group ?? 0);
const follow = (event) => {
  const line = event.target.closest('a[data-op]');
  if (line) {
    event.preventDefault();
    showOp(Number(line.dataset.op));
    byId('history').scrollIntoView();
    return;
  }
  const link = event.target.closest('a[href="#timeline"]:is([data-from], [data-group]), a[data-violation]');
  if (!link) return;
  event.preventDefault();
  const { violation, from, to } = link.dataset;
  showGroup(groupOf(link));
  if (violation) goToViolation(Number(violation));
  else if (link.closest('#explanation')) goToExplanation(Number(from));
  else if (from) goToTime(Number(from), Number(to || from));
  focusTimeline();
};

const copy = async (event) => {
  const button = event.target.closest('button[data-copy]');
  if (!button) return;
  const source = byId(button.dataset.copy);
  try {
    await navigator.clipboard.writeText(source.textContent);
  } catch {
    // not allowed here: as by hand
    getSelection().selectAllChildren(source);
    document.execCommand('copy');
  }
  button.textContent = 'Copied';
  setTimeout(() => {
    button.textContent = 'Copy';
  }, COPIED_MS);
};

/* What the address names is opened, and stands in sight. */
const openTarget = () => {
  const target = location.hash.length > 1 && byId(decodeURIComponent(location.hash.slice(1)));
  const line = /^#op-(\d+)$/.exec(location.hash);
  if (!target && line) {
    showOp(Number(line[1]));
    byId('history').scrollIntoView();
  }
  if (!target) return;
  const inside = target.matches('li') && target.querySelector('details');
  if (inside) inside.open = true;
  const folded = target.closest('details');
  for (let e = folded; e; e = e.parentElement.closest('details')) e.open = true;
  if (folded) target.scrollIntoView();
};
/* The commands name the run's folder as it was when the page was made.  A relative path stays while it leads to the
   page.  Otherwise, if the page lies in that folder still, they get its full path, so that they work on any machine. */
const UNQUOTED = /^[\w@%+=:,./-]+$/;
const SMALLEST_CASE = 'failing'; // the link that `shrink` makes to a run
const pathOfPage = () => {
  try {
    return decodeURIComponent(location.pathname);
  } catch {
    return ''; // not UTF-8
  }
};
const locate = (word) => {
  const { folder } = document.querySelector('main').dataset;
  const start = `/${word}/`.indexOf(`/${folder}/`); // above 0: the folder is relative, and the word its full path
  if (location.protocol !== 'file:' || !UNQUOTED.test(folder) || start < 0 || (start && word[0] !== '/')) return word;
  const here = pathOfPage().replace(/\/[^/]*$/, '');
  if (![folder.split('/').pop(), SMALLEST_CASE].includes(here.split('/').pop())) return word;
  if (!start && here.endsWith(`/${folder}`)) return word;
  for (const hint of document.querySelectorAll('.where')) hint.remove();
  return (UNQUOTED.test(here) ? here : `'${here.replaceAll("'", "'\\''")}'`) + word.slice(start + folder.length);
};
/* Each word is an element, so that a line does not break at the hyphens of an option. */
const layoutCommands = () => {
  for (const code of document.querySelectorAll('.command code')) {
    const words = code.textContent.split(' ').map((word, n) => element('span', n < 2 ? word : locate(word)));
    code.replaceChildren(...words.flatMap((word, n) => (n ? [' ', word] : [word])));
  }
};
export const bindLinks = () => {
  layoutCommands();
  document.addEventListener('click', follow);
  document.addEventListener('click', copy);
  window.addEventListener('hashchange', openTarget);
};

/* A noscript of class `later` holds a part of this page as the parser would have read it: its text, escaped where a
   host wrote it, is inserted in its place. */
const insertBlock = (block) => {
  block.insertAdjacentHTML('afterend', block.textContent);
  block.remove();
};
const deferredBlocks = () => document.querySelectorAll('noscript.later');
export const insertDeferredNow = () => deferredBlocks().forEach(insertBlock);
/* One after the other, each when `pause` is over. */
export const insertDeferred = async (pause) => {
  for (const block of deferredBlocks()) {
    await pause();
    if (block.isConnected) insertBlock(block);
  }
  // A link to what has only now come to be is followed again.
  if (location.hash.length > 1 && !document.querySelector(':target')) location.replace(location.hash);
  openTarget();
  // A smooth scroll fixes its destination as it starts, and sections that are laid out on the way move the target.
  document.querySelector(':target')?.scrollIntoView({ behavior: 'instant' });
};
