/* The pages work without this. With it, the table is filtered as you type, and updates itself. */
import { form, focusSearch, bindForm, isTyping, showAll } from './search.js';
import { onKeys } from './keys.js';
import { keepFresh, part, onUpdate } from './part.js';
import { chosenRow, markChosen, step } from './rows.js';

const go = (selector) => {
  const link = (chosenRow() || document).querySelector(selector);
  if (link) location.href = link.href;
};
const click = (selector) => part.querySelector(selector)?.click();
const next = () => step(1);
const previous = () => step(-1);
const keys = {
  '/': focusSearch,
  j: next,
  ArrowDown: next,
  k: previous,
  ArrowUp: previous,
  Enter: (event) => {
    if (!event.target.closest('a, button')) go('a.open');
    return false;
  },
  f: () => {
    if (chosenRow()) go('a.files');
  },
  l: () => {
    location.href = chosenRow()?.querySelector('a.live')?.href || '/live/';
  },
  n: () => click('[data-do=next]'),
  p: () => click('[data-do=previous]'),
  Escape: () => {
    showAll();
  },
};

document.documentElement.classList.add('js');
if (part) {
  onUpdate(markChosen);
  keepFresh(isTyping);
}
if (part && form) {
  bindForm();
  onKeys(document, keys);
}
