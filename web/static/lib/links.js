// The addresses of the console's pages.

/**
 * @param {string} name
 * @returns {string}
 */
export function mediumLink(name) {
  return '#medium/' + encodeURIComponent(name)
}

/**
 * @param {string} name the name of a remote that is a store
 * @returns {string}
 */
export function remoteLink(name) {
  return '#remote/' + encodeURIComponent(name)
}

/**
 * @param {string} [title] what the file or key browser shows instead of a copy's long ID
 * @returns {string} to append to its address
 */
export function titleQuery(title) {
  return title ? '?title=' + encodeURIComponent(title) : ''
}

/**
 * @param {string} name the name of a database: NAME or NAME@VERSION
 * @returns {string}
 */
export function keysLink(name) {
  return '#keys/' + encodeURIComponent(name)
}

/**
 * @param {string} name the name of a file system: NAME or NAME@VERSION
 * @param {string} [encodedPath] a directory, percent-encoded, without a leading slash
 * @returns {string}
 */
export function filesLink(name, encodedPath = '') {
  return `#files/${encodeURIComponent(name)}:/${encodedPath}`
}
