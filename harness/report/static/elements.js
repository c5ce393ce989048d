/* Finds and creates elements. Text is only ever set as textContent, so it never becomes markup. */

export const byId = (id) => document.getElementById(id);

export const element = (tag, text, name) => {
  const node = document.createElement(tag);
  if (text !== undefined) node.textContent = text;
  if (name) node.className = name;
  return node;
};

export const svgElement = (tag, attributes, text) => {
  const node = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const name in attributes) node.setAttribute(name, attributes[name]);
  if (text !== undefined) node.textContent = text;
  return node;
};

/* Returns a link to an op's line in the history viewer. links.js handles the click. */
export const opLink = (index, text = `op ${index}`) => {
  const link = element('a', text, 'op');
  link.href = '#history';
  link.dataset.op = index;
  return link;
};
