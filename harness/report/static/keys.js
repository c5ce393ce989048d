/* Binds keyboard shortcuts. The report and the pages of `onethrone serve` share this module. */

const FIELD = 'input:not([type="checkbox"]), select, textarea, [contenteditable]';
const isField = (node) => node instanceof Element && node.closest(FIELD) !== null;

/* Calls `actions[key]` when that key is pressed in `target`. It ignores keys in input fields, keys with Ctrl, Alt or
   Meta, and keys that a nested element has handled. If an action returns false, the browser's default still applies. */
export const onKeys = (target, actions) => {
  target.addEventListener('keydown', (event) => {
    if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey || isField(event.target)) return;
    if (!Object.hasOwn(actions, event.key)) return;
    if (actions[event.key](event) !== false) event.preventDefault();
  });
};
