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

/** @typedef {Element | Text | string} Content */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Content[]} content
 */
export function make(tag, classes = '', ...content) {
  const element = document.createElement(tag);
  element.className = classes;
  element.append(...content);
  return element;
}

/**
 * Lets `patch` recognize an element among its siblings, even if its position changes.
 * @template {HTMLElement} T
 * @param {string} key
 * @param {T} element
 */
export function keyed(key, element) {
  element.dataset.key = key;
  return element;
}

/**
 * Gives an element these children, but keeps those that it already has, and only updates them. So
 * the selection and the focus stay, and so do event handlers and expanded values.
 * @param {Element} parent
 * @param {ChildNode[]} children
 */
export function patch(parent, children) {
  const existing = byIdentity([...parent.childNodes]);
  const wanted = byIdentity(children);
  for (const [identity, child] of existing) {
    if (!wanted.has(identity)) child.remove();
  }

  let next = parent.firstChild;
  for (const [identity, model] of wanted) {
    const child = existing.get(identity) ?? model;
    if (!child.isEqualNode(model)) imitate(child, model);
    if (child === next) next = child.nextSibling;
    else parent.insertBefore(child, next);
  }
}

/** @param {ChildNode[]} children */
function byIdentity(children) {
  const counts = new Map();
  return new Map(
    children.map(child => {
      const kind = `${child.nodeName} ${child instanceof HTMLElement && child.dataset.key}`;
      counts.set(kind, (counts.get(kind) ?? 0) + 1);
      return [`${counts.get(kind)} ${kind}`, child];
    }),
  );
}

/**
 * @param {ChildNode} child
 * @param {ChildNode} model
 */
function imitate(child, model) {
  if (child instanceof Element && model instanceof Element) {
    for (const { name, value } of model.attributes) child.setAttribute(name, value);
    patch(child, [...model.childNodes]);
  } else {
    child.textContent = model.textContent;
  }
}

/**
 * Fills a list with terms and their descriptions.
 * @param {HTMLElement} list
 * @param {string[][]} pairs
 * @param {(value: string) => Content} render
 */
export function describe(list, pairs, render = value => value) {
  const items = pairs.flatMap(([term, value]) => [
    keyed(term, make('dt', '', term)),
    keyed(term, make('dd', '', render(value))),
  ]);
  patch(list, items);
}

/** Milliseconds. A hidden tab gets no frames, but its title and icon can be seen. */
const MAX_WAIT_FOR_FRAME = 250;

/** @type {Set<() => void>} */
const dueParts = new Set();
/** @type {{ frame: number, timer: number } | null} */
let nextPaint = null;

/**
 * Updates parts of the page in the next frame. A part may ask for further ones in the same frame.
 * @param {(() => void)[]} parts
 */
export function paint(...parts) {
  nextPaint ??= {
    frame: requestAnimationFrame(paintDueParts),
    timer: setTimeout(paintDueParts, MAX_WAIT_FOR_FRAME),
  };
  for (const part of parts) dueParts.add(part);
}

function paintDueParts() {
  if (!nextPaint) return;
  cancelAnimationFrame(nextPaint.frame);
  clearTimeout(nextPaint.timer);

  try {
    for (const part of dueParts) {
      dueParts.delete(part);
      part();
    }
  } finally {
    nextPaint = null;
  }
}
