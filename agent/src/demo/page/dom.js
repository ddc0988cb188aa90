// Creates and changes elements. No text is ever parsed as HTML.

/**
 * @template {Element} T
 * @param {string} id
 * @param {new () => T} type
 */
export function byId(id, type) {
  const element = document.getElementById(id);
  if (!(element instanceof type)) throw new Error(`the page lacks #${id}`);
  return element;
}

/**
 * @param {Element} parent
 * @param {keyof HTMLElementTagNameMap} tag
 */
export function add(parent, tag, classes = '', text = '') {
  const element = document.createElement(tag);
  show(element, text, classes);
  return parent.appendChild(element);
}

/**
 * @param {Element} parent
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Record<string, string | number>} attributes
 */
export function draw(parent, tag, attributes) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) {
    setAttribute(element, name, value);
  }
  return parent.appendChild(element);
}

/**
 * @param {Element} element
 * @param {string} name
 * @param {string | number | boolean} value
 */
export function setAttribute(element, name, value) {
  if (element.getAttribute(name) !== String(value)) element.setAttribute(name, String(value));
}

/**
 * Leaves an unchanged text alone, so that it stays selected, and is not read aloud again.
 * @param {Element} element
 * @param {string} text
 * @param {string} classes
 */
export function show(element, text, classes) {
  if (element.textContent !== text) element.textContent = text;
  setAttribute(element, 'class', classes);
}
