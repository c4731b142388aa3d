// Shows and reads bytes that need not be text, with escapes as redis-cli has them.

const encoder = new TextEncoder()
const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * @param {string | undefined} base64 bytes as the API sends them
 * @returns {Uint8Array}
 */
export function fromBase64(base64 = '') {
  return Uint8Array.from(atob(base64), character => character.charCodeAt(0))
}

/**
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export function toBase64(bytes) {
  return btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join(''))
}

/**
 * @param {Uint8Array} bytes
 * @param {string} [prefix] the text before each byte
 * @param {string} [separator]
 * @returns {string}
 */
export function hex(bytes, prefix = '', separator = ' ') {
  return Array.from(bytes, byte => prefix + byte.toString(16).padStart(2, '0')).join(separator)
}

// One character of well-formed UTF-8 beyond ASCII, in a string of one character for each byte.
const tail = '[\\x80-\\xbf]'
const wideCharacter = [
  `[\\xc2-\\xdf]${tail}`, `\\xe0[\\xa0-\\xbf]${tail}`, `[\\xe1-\\xec\\xee\\xef]${tail}{2}`, `\\xed[\\x80-\\x9f]${tail}`,
  `\\xf0[\\x90-\\xbf]${tail}{2}`, `[\\xf1-\\xf3]${tail}{3}`, `\\xf4[\\x80-\\x8f]${tail}{2}`,
].join('|')
const piece = new RegExp(`${wideCharacter}|[^ -[\\]-~]`, 'g')
const invisible = /[\p{C}\p{Z}]/u

/**
 * Writes bytes as text. What is not UTF-8, or would be invisible, becomes \xNN, and a backslash is doubled.
 * @param {string | undefined} base64
 * @param {boolean} [lines] for a value: line breaks, tabs and backslashes stay as they are
 * @returns {string}
 */
export function escaped(base64 = '', lines = false) {
  return atob(base64).replace(piece, found => {
    if (lines && '\n\r\t\\'.includes(found)) return found
    if (found === '\\') return '\\\\'
    const bytes = Uint8Array.from(found, character => character.charCodeAt(0))
    const character = bytes.length > 1 && strictDecoder.decode(bytes)
    return character && !invisible.test(character) ? character : hex(bytes, '\\x', '')
  })
}

/**
 * The inverse of escaped. A backslash that begins no escape stands for itself.
 * @param {string} text
 * @returns {string} base64
 */
export function unescaped(text) {
  const parts = text.split(/(\\x[0-9a-fA-F]{2}|\\\\)/) // every second one is an escape
  return toBase64(Uint8Array.from(parts.flatMap((part, i) => {
    if (i % 2 === 0) return [...encoder.encode(part)]
    return [part === '\\\\' ? 0x5c : parseInt(part.slice(2), 16)]
  })))
}
