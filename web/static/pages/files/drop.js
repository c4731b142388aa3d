// Takes the files and folders that are dragged into the window.
import { UserError } from '../../lib/api.js'
import { attempt } from '../../lib/widgets.js'
import { maxEntries } from './gateway.js'

/** @typedef {import('./upload.js').LocalFile} LocalFile */

/**
 * Adds a file, or all files below a folder.
 * @param {FileSystemEntry} entry
 * @param {LocalFile[]} files
 */
async function collect(entry, files) {
  if (files.length >= maxEntries) throw new UserError('These are too many files for a browser.', { hint: 'use atoll cp -r' })
  const path = entry.fullPath.slice(1)
  const unreadable = (/** @type {DOMException} */ error) => Promise.reject(new UserError(`Cannot read ${path}: ${error.message}`))
  if (entry.isFile) {
    files.push({ path, file: await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject)).catch(unreadable) })
    return
  }
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader()
  for (;;) {
    /** @type {FileSystemEntry[]} */
    const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject)).catch(unreadable)
    if (batch.length === 0) return
    for (const child of batch) await collect(child, files)
  }
}

/**
 * @param {HTMLElement} target is outlined during a drag
 * @param {AbortSignal} signal
 * @param {(files: LocalFile[]) => Promise<void>} receive
 */
export function acceptDrops(target, signal, receive) {
  addEventListener('dragover', event => {
    if (!event.dataTransfer?.types.includes('Files')) return
    event.preventDefault()
    target.classList.add('drop')
  }, { signal })
  addEventListener('dragleave', () => target.classList.remove('drop'), { signal })
  addEventListener('drop', event => {
    if (!event.dataTransfer?.types.includes('Files')) return
    event.preventDefault()
    target.classList.remove('drop')
    const entries = [...event.dataTransfer.items].map(item => item.webkitGetAsEntry()) // The entries can be read only during the event.
    attempt(async () => {
      /** @type {LocalFile[]} */
      const files = []
      for (const entry of entries) if (entry) await collect(entry, files)
      await receive(files)
    })
  }, { signal })
}
