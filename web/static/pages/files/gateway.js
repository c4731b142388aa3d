// The requests to the file gateway, which docs/reference/files-http.md describes.
import { authorization, chunksOf, request, responseError, unreachable } from '../../lib/api.js'
import { pathOf } from './paths.js'

/**
 * An entry of a directory, or a change.
 * @typedef {object} Entry
 * @property {string} path percent-encoded, relative to the directory that was asked for
 * @property {'file' | 'dir' | 'symlink' | 'other'} type
 * @property {number} size
 * @property {string} [time]
 * @property {string} [mode]
 * @property {string} [etag]
 * @property {string} [target]
 * @property {boolean} [versioned] only S3 can replace or remove it, or something below it
 * @property {'added' | 'removed' | 'modified' | 'attributes'} [what]
 */

/** How many entries of one listing a browser is given to hold. */
export const maxEntries = 100_000

/**
 * @param {string} name NAME or NAME@VERSION
 * @param {string} path
 * @returns {string}
 */
export function fileURL(name, path) {
  // The first ":/" ends the name, so a slash after a colon of the name stays encoded.
  return `/fs/${encodeURIComponent(name).replace(/(?<!%3A)%2F/g, '/')}:/${path}`
}

/**
 * Reads a listing of JSON lines, whose last line says that it is complete.
 * @param {string} url
 * @param {AbortSignal} [signal]
 * @returns {Promise<{entries: Entry[], truncated: boolean}>}
 */
export async function readEntries(url, signal) {
  const decoder = new TextDecoder()
  /** @type {Entry[]} */
  const entries = []
  let pending = ''
  for await (const chunk of chunksOf(await request('GET', url, { signal }))) {
    const lines = (pending + decoder.decode(chunk, { stream: true })).split('\n')
    pending = lines.pop() ?? ''
    for (const line of lines) {
      const { v: entry, done } = JSON.parse(line)
      if (done || entries.length === maxEntries) return { entries, truncated: !done }
      if (!entry) throw responseError(200, line)
      entries.push({ ...entry, path: pathOf(entry) })
    }
  }
  throw unreachable()
}

/**
 * Stores a file. It uses XMLHttpRequest because fetch does not report an upload's progress.
 * @param {string} url
 * @param {Blob} content
 * @param {{headers: Record<string, string>, signal: AbortSignal, progress: (bytes: number) => void}} options
 * @returns {Promise<void>}
 */
export function putFile(url, content, { headers, signal, progress }) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted()
    const transfer = new XMLHttpRequest()
    const abort = () => transfer.abort()
    const sent = authorization()
    transfer.open('PUT', url)
    for (const [name, value] of Object.entries({ Authorization: sent, ...headers })) transfer.setRequestHeader(name, value)
    transfer.upload.onprogress = event => progress(event.loaded)
    transfer.onload = () => transfer.status < 300 ? resolve() : reject(responseError(transfer.status, transfer.responseText, sent))
    transfer.onerror = () => reject(unreachable())
    transfer.onabort = () => reject(signal.reason)
    transfer.onloadend = () => signal.removeEventListener('abort', abort)
    signal.addEventListener('abort', abort)
    transfer.send(content)
  })
}
