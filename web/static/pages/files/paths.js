// Paths in a file system. A file's name is any bytes, not always UTF-8, so the console keeps paths
// percent-encoded, without a leading or trailing slash, and decodes them only to show them.
import { atoll } from '../../lib/format.js'

/**
 * @param {string} text names with slashes between them
 * @returns {string}
 */
export function encodePath(text) {
  return text.split('/').map(encodeURIComponent).join('/')
}

/**
 * @param {{path: string, raw_path?: string}} entry as the server sends it
 * @returns {string}
 */
export function pathOf({ path, raw_path: base64 }) {
  if (!base64) return encodePath(path)
  return atob(base64).replace(/[^\w./-]/g, byte => '%' + byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0'))
}

/**
 * @param {...string} paths
 * @returns {string}
 */
export function join(...paths) {
  return paths.filter(Boolean).join('/')
}

/**
 * @param {string} path
 * @returns {[directory: string, name: string]}
 */
export function split(path) {
  const slash = path.lastIndexOf('/')
  return [path.slice(0, Math.max(0, slash)), path.slice(slash + 1)]
}

/**
 * @param {string} path
 * @returns {string | undefined} undefined unless it is UTF-8
 */
function decode(path) {
  try {
    return decodeURIComponent(path)
  } catch {
    return undefined
  }
}

/**
 * Writes a path for people. Bytes that are not UTF-8, control characters and invisible marks
 * appear as escapes, and so does a backslash that could be taken for the start of one.
 * @param {string} path
 * @returns {string}
 */
export function showPath(path) {
  const escape = (/** @type {string} */ encoded) => encoded.replaceAll('%', '\\x')
  const character = /%[CD][0-9A-F]%[89AB][0-9A-F]|%E[0-9A-F](%[89AB][0-9A-F]){2}|%F[0-7](%[89AB][0-9A-F]){3}|%[0-9A-F]{2}/gi
  return path.replace(/%5C(?=x[0-9A-F]{2})/gi, escape).replace(character, encoded => {
    const text = decode(encoded)
    return text === undefined || /[\p{Cc}\p{Cf}]/u.test(text) ? escape(encoded) : text
  })
}

/**
 * @param {string} path
 * @returns {boolean} whether showPath escapes some of it
 */
export function hasEscapes(path) {
  return decode(path) !== showPath(path)
}

/**
 * Writes a command of atoll about files, unless a name cannot be typed.
 * @param {string[]} words
 * @param {...[string, string]} files each a file system and a path
 * @returns {string | undefined}
 */
export function fileCommand(words, ...files) {
  if (files.some(([, path]) => hasEscapes(path))) return undefined
  return atoll(words.join(' '), files.map(([name, path]) => `${name}:/${showPath(path)}`))
}

/**
 * Reads the argument of "#files/": NAME:/PATH, with the name percent-encoded, or with all of it.
 * @param {string} rawArgument
 * @returns {{name: string, path: string}} the name is NAME or NAME@VERSION
 */
export function parseAddress(rawArgument) {
  const [, name, path = ''] = /^(.*?):\/(.*)$/s.exec(rawArgument) ?? /^(.*?)%3A%2F(.*)$/is.exec(rawArgument) ?? /^(.*?)(?::|%3A)?$/is.exec(rawArgument) ?? []
  const elements = path.split(/\/|%2F/i).filter(element => element && !/^(\.|%2E){1,2}$/i.test(element))
  return { name: decode(name) ?? name, path: elements.map(element => element.replace(/%(?![0-9A-F]{2})|[#\\]/gi, encodeURIComponent)).join('/') }
}
