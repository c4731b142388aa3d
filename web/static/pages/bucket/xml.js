// S3's XML documents as plain data. A form changes single elements, so all that it does not know stays as it is.

/** @typedef {{name: string, text: string, children: XMLElement[]}} XMLElement */

/**
 * @param {string} name
 * @param {string | XMLElement[]} [content]
 * @returns {XMLElement}
 */
export function element(name, content = []) {
  return typeof content === 'string' ? { name, text: content, children: [] } : { name, text: '', children: content }
}

/**
 * @param {string} text a document as the server writes it: well-formed, and without attributes that matter
 * @returns {XMLElement[]} the elements in its root
 */
export function parseRules(text) {
  /** @type {(node: Element) => XMLElement} */
  const convert = node => element(node.localName, node.childElementCount > 0 ? [...node.children].map(convert) : node.textContent ?? '')
  return text ? convert(new DOMParser().parseFromString(text, 'application/xml').documentElement).children : []
}

/**
 * @param {XMLElement} root
 * @param {string} [indent] "" at the top of a document for people; without it, the text has no white space
 * @returns {string}
 */
export function serialize({ name, text, children }, indent) {
  const escaped = text.replace(/[&<>\t\n\r]/g, character => `&#${character.charCodeAt(0)};`)
  const inner = indent === undefined ? undefined : indent + '  '
  const line = (/** @type {string | undefined} */ spaces) => spaces === undefined || children.length === 0 ? '' : '\n' + spaces
  return `<${name}>${escaped}${children.map(child => line(inner) + serialize(child, inner)).join('')}${line(indent)}</${name}>`
}

/**
 * @param {XMLElement | undefined} parent
 * @param {...string} path
 * @returns {XMLElement | undefined}
 */
export function find(parent, ...path) {
  return path.reduce((found, name) => found?.children.find(child => child.name === name), parent)
}

/**
 * @param {XMLElement} parent
 * @param {string} name
 * @returns {string[]} the texts of all children of that name
 */
export function texts(parent, name) {
  return parent.children.filter(child => child.name === name).map(child => child.text)
}

/**
 * Replaces all children of a name.
 * @param {XMLElement} parent
 * @param {string} name
 * @param {string[]} values
 */
export function setTexts(parent, name, values) {
  parent.children = [...parent.children.filter(child => child.name !== name), ...values.map(value => element(name, value))]
}

/**
 * @param {XMLElement} parent
 * @param {string} name
 * @returns {XMLElement} the child of that name, which is added if there is none
 */
export function ensure(parent, name) {
  const child = find(parent, name) ?? element(name)
  if (!parent.children.includes(child)) parent.children.push(child)
  return child
}
