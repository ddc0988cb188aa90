// Creates and changes elements. Text from nodes is never parsed as HTML.

/** @param {string} id */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page lacks #${id}`);
  return element;
}

/**
 * @param {Element} element
 * @param {string} value
 */
export function text(element, value) {
  if (element.textContent !== value) element.textContent = value;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 */
export function make(tag, classes = '', content = '') {
  const element = document.createElement(tag);
  if (classes) element.className = classes;
  if (content) element.textContent = content;
  return element;
}

/**
 * Fills a list of terms and descriptions if they have changed.
 * @param {HTMLElement} list
 * @param {string[][]} pairs
 * @param {(term: string, value: string) => HTMLElement} render
 */
export function describe(list, pairs, render = (_term, value) => make('dd', '', value)) {
  const key = JSON.stringify(pairs);
  if (list.dataset.key === key) return;
  list.dataset.key = key;
  list.replaceChildren(
    ...pairs.flatMap(([term, value]) => [make('dt', '', term), render(term, value)]),
  );
}

/** @type {Set<() => void>} */
const dueParts = new Set();
let isFrameRequested = false;

/**
 * Updates parts of the page in the next frame. A part may ask for further ones in the same frame.
 * @param {(() => void)[]} parts
 */
export function paint(...parts) {
  if (!isFrameRequested) requestAnimationFrame(paintDueParts);
  isFrameRequested = true;
  for (const part of parts) dueParts.add(part);
}

function paintDueParts() {
  try {
    for (const part of dueParts) {
      dueParts.delete(part);
      part();
    }
  } finally {
    isFrameRequested = false;
  }
}
