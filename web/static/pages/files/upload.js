// Uploads files, with progress. Nothing is replaced that the user has not agreed to replace.
import { request, UserError } from '../../lib/api.js'
import { shortList } from '../../lib/bulk.js'
import { ask } from '../../lib/dialog.js'
import { fill, h } from '../../lib/dom.js'
import { bytes, plural } from '../../lib/format.js'
import { explain, isAbort, toast } from '../../lib/toast.js'
import { bar, button } from '../../lib/widgets.js'
import { fileURL, putFile } from './gateway.js'
import { encodePath, join, showPath, split } from './paths.js'

/** @typedef {import('./actions.js').Place} Place */
/** @typedef {{file: File, path: string}} LocalFile its path is relative to the destination, and not encoded */
/** @typedef {LocalFile & {existing?: import('./gateway.js').Entry}} Upload */

/**
 * @param {string} url
 * @returns {Promise<import('./gateway.js').Entry | undefined>}
 */
async function stat(url) {
  try {
    return await (await request('GET', `${url}?stat&versioned`)).json()
  } catch (error) {
    if (error instanceof UserError && error.status === 404) return undefined
    throw error
  }
}

/**
 * Looks up what the files would replace.
 * @param {Place} place
 * @param {LocalFile[]} files
 * @returns {Promise<Upload[]>}
 */
async function findExisting(place, files) {
  /** @type {Map<string, boolean>} nothing in a directory that does not exist needs a look */
  const exists = new Map()
  const uploads = []
  for (const local of files) {
    const path = join(place.path, encodePath(local.path))
    const [directory] = split(path)
    if (!exists.has(directory)) exists.set(directory, !!await stat(fileURL(place.medium, directory)))
    uploads.push({ ...local, existing: exists.get(directory) ? await stat(fileURL(place.medium, path)) : undefined })
  }
  return uploads
}

/**
 * @param {Place} place
 * @param {Upload[]} uploads
 * @returns {Promise<Upload[]>} those that the user wants
 */
async function confirmReplacing(place, uploads) {
  const replaces = (/** @type {Upload} */ { existing }) => existing?.type === 'file' && !existing.versioned
  const conflicts = uploads.filter(replaces)
  if (conflicts.length === 0) return uploads
  const others = uploads.filter(upload => !replaces(upload))
  /** @type {Upload[]} */
  let wanted = []
  await ask({
    title: conflicts.length === 1 ? `Replace ${conflicts[0].path}?` : `Replace ${plural(conflicts.length, 'file')}?`,
    note: `In ${place.medium}:/${showPath(place.path)}`,
    body: shortList(conflicts.map(({ path, file, existing }) => `${path}: ${bytes(existing?.size)} here, ${bytes(file.size)} new`)),
    fields: [others.length > 0 && {
      name: 'existing', label: 'Files that exist', options: [['skip', 'Keep them, and upload only the others'], ['replace', 'Replace them']],
    }],
    button: others.length > 0 ? 'Upload' : 'Replace',
    danger: others.length === 0,
    run: ({ existing }) => { wanted = existing === 'skip' ? others : uploads },
  })
  return wanted
}

/**
 * Sends one file, on the condition that its name still means what the user was told.
 * @param {Place} place
 * @param {Upload} upload
 * @param {AbortSignal} signal
 * @param {(bytes: number) => void} progress
 */
async function send(place, { file, path, existing }, signal, progress) {
  if (existing && existing.type !== 'file') throw new UserError('A directory, link or special file has this name.')
  if (existing?.versioned) throw new UserError('S3 has versioned this file, so only an S3 client can replace it.')
  const headers = {
    'Atoll-Time': new Date(file.lastModified).toISOString(),
    ...existing ? { 'If-Match': existing.etag ?? '' } : { 'If-None-Match': '*' },
  }
  try {
    await putFile(`${fileURL(place.medium, join(place.path, encodePath(path)))}?parents`, file, { headers, signal, progress })
  } catch (error) {
    if (error instanceof UserError && error.status === 412) throw new UserError('Someone else has just written this file. It was not replaced.')
    throw error
  }
}

/**
 * Uploads files one after another. That goes on while the user visits other pages.
 * @param {Place} place
 * @param {LocalFile[]} files
 */
export async function upload(place, files) {
  const uploads = await confirmReplacing(place, await findExisting(place, files))
  if (uploads.length === 0) return

  const transfer = new AbortController()
  const { signal } = transfer
  const status = h('div')
  const panel = h('div', { class: 'toast upload' }, status, button('Cancel', () => transfer.abort(), 'link'))
  document.querySelector('#corner')?.prepend(panel)
  addEventListener('beforeunload', event => event.preventDefault(), { signal })

  const total = uploads.reduce((sum, { file }) => sum + file.size, 0)
  const failures = []
  let stored = 0
  let finished = 0 // This counts bytes.
  for (const [i, item] of uploads.entries()) {
    const progress = (/** @type {number} */ sent) => {
      if (!panel.isConnected) transfer.abort() // the user has logged out
      fill(status, `Uploading ${item.path}`, bar([(finished + sent) / total, '']),
        h('small', { class: 'soft' }, `${bytes(finished + sent)} of ${bytes(total)}, file ${i + 1} of ${uploads.length}`))
    }
    progress(0)
    try {
      await send(place, item, signal, progress)
      stored++
    } catch (error) {
      if (isAbort(error)) break
      failures.push(`${item.path}: ${explain(error)}`)
    }
    finished += item.file.size
  }
  const summary = stored === uploads.length ? `Uploaded ${plural(stored, 'file')}.` : `Uploaded ${stored} of ${plural(uploads.length, 'file')}.`
  transfer.abort()
  if (failures.length === 0) {
    panel.remove()
    toast(summary)
    return
  }
  panel.classList.add('failed') // it stays until the user has seen it
  fill(panel, h('div', { role: 'alert' }, summary, shortList(failures)), button('Close', () => panel.remove(), 'link'))
}
