// The page of one store: its tasks and its copies.
import { call } from '../../lib/api.js'
import { add, fill, h, update } from '../../lib/dom.js'
import { atoll, bytes, dateTime, plural } from '../../lib/format.js'
import { filesLink, keysLink, titleQuery } from '../../lib/links.js'
import { menu } from '../../lib/menu.js'
import { poller } from '../../lib/poll.js'
import { Table } from '../../lib/table.js'
import { explain, isAbort } from '../../lib/toast.js'
import { button, card, cardHead, command, pageHead, pill } from '../../lib/widgets.js'
import { kinds } from '../media/kinds.js'
import { copyLabel, restoreAll, restoreCopy, verify } from './actions.js'
import { countStates, noteList, taskTable } from './tasks.js'

/** @typedef {import('./types.js').Copy} Copy */
/** @typedef {import('./types.js').Task} Task */
/** @typedef {(started: boolean) => Promise<void>} Follow shows the tasks that a dialog has started */

/**
 * @param {string} remote
 * @param {Copy} copy
 */
function nameCell(remote, copy) {
  const link = copy.kind === 'fs' ? filesLink : copy.kind === 'db' && keysLink
  return [
    link ? h('a', { href: link(`${copy.id}@last@${remote}`) + titleQuery(copyLabel(copy)) }, copyLabel(copy)) : copyLabel(copy),
    copy.damaged && [' ', pill('damaged', 'bad')],
    copy.mediumDeleted && [' ', pill('medium deleted')],
    h('div', { class: 'soft' }, copy.versionName),
    copy.currentName && copy.currentName !== copy.name && h('div', { class: 'soft' }, `Copied as ${copy.name}`),
    copy.time && h('div', { class: 'soft narrow' }, dateTime(copy.time)),
  ]
}

/**
 * @param {string} remote
 * @param {Follow} follow
 * @returns {Table<Copy>}
 */
function copyTable(remote, follow) {
  const source = (/** @type {Copy} */ copy) => copy.source?.split('/').map(id => id.slice(0, 8)).join('/') ?? ''
  return new Table(/** @type {import('../../lib/table.js').TableOptions<Copy>} */ ({
    noun: ['copy', 'copies'],
    key: copy => copy.id,
    searchText: copy => [copyLabel(copy), copy.name, copy.versionName, source(copy), copy.damaged ? 'damaged' : ''].join(' '),
    sort: 'Time',
    descending: true,
    empty: 'This store has no copies.',
    columns: [
      { title: 'Copy', class: 'name', sortBy: copyLabel, cell: copy => nameCell(remote, copy) },
      { title: 'Kind', class: 'minor', cell: copy => copy.kind && kinds[copy.kind]?.noun },
      { title: 'Time', class: 'minor', sortBy: copy => copy.time ? Date.parse(copy.time) : 0, cell: copy => copy.time && dateTime(copy.time) },
      { title: 'Data', class: 'number', sortBy: copy => Number(copy.usedBytes ?? 0), cell: copy => bytes(copy.usedBytes) },
      { title: 'Source', class: 'minor', sortBy: source, cell: copy => h('span', { class: 'soft mono' }, source(copy)) },
      {
        title: 'Actions', class: 'actions',
        cell: copy => menu(copyLabel(copy), () => [
          { label: 'Restore…', run: () => restoreCopy(remote, copy).then(follow) },
          { label: 'Verify…', run: () => verify(remote, copy).then(follow) },
        ]),
      },
    ],
  }))
}

/**
 * @param {string} remote
 * @param {Copy[]} unfinished
 */
function unfinishedCard(remote, unfinished) {
  return card(cardHead('Unfinished copies'),
    noteList(unfinished.map(copy => `${copyLabel(copy)} holds ${bytes(copy.sentBytes)}`)),
    h('p', { class: 'soft' }, 'These are running or were interrupted. To delete those that this cluster does not continue:'),
    command(atoll('remote prune', [remote], '--unfinished')))
}

/**
 * Lists the store. A failure shows in place, because the tasks matter most when the store is down.
 * @param {string} remote
 * @param {Follow} follow
 * @param {AbortSignal} signal
 */
function copyCards(remote, follow, signal) {
  /** @type {Copy[]} */
  let copies = []
  const table = copyTable(remote, follow)
  const problem = h('p', { class: 'error', role: 'alert' })
  const unfinished = h('div', { class: 'page' })
  let loading = false
  let outdated = false
  const load = async () => {
    try {
      const list = await call('RemoteService/ListCopies', { remote }, signal)
      copies = list.copies ?? []
      table.setRows(copies)
      table.element.hidden = false
      fill(problem, list.omitted > 0 && `The list leaves out ${plural(list.omitted, 'copy', 'copies')}.`)
      fill(unfinished, list.unfinished && unfinishedCard(remote, list.unfinished))
    } catch (error) {
      if (!isAbort(error)) fill(problem, explain(error))
      table.element.hidden = true
    }
  }
  const reload = async () => {
    outdated = true
    if (loading) return
    loading = true
    while (outdated) {
      outdated = false
      await load()
    }
    loading = false
  }
  return { elements: [card(cardHead('Copies', button('Refresh', reload)), problem, table.element), unfinished], reload, copies: () => copies }
}

/** @type {import('../../lib/types.js').Page} */
export async function storePage({ root, signal, argument: remote, setSection }) {
  setSection('remotes')
  /** @type {Follow} */
  const follow = async started => {
    if (!started || signal.aborted) return
    await refresh()
    scrollTo(0, 0)
  }
  const listing = copyCards(remote, follow, signal)
  const table = taskTable(() => refresh())
  const counts = h('span', { class: 'soft' })
  const tasksCard = card(cardHead('Tasks', counts), table.element)
  tasksCard.hidden = true
  add(root,
    pageHead([h('a', { class: 'parent', href: '#remotes' }, 'Remotes'), remote],
      button('Verify all…', () => verify(remote).then(follow)),
      button('Restore everything…', () => restoreAll(remote, listing.copies()).then(follow))),
    tasksCard, listing.elements)

  /** @type {string | undefined} */
  let listedAfter
  const { start, refresh } = poller(2, signal, async () => {
    /** @type {{tasks?: Task[]}} */
    const { tasks = [] } = await call('TaskService/ListTasks', { all: true }, signal)
    const own = tasks.filter(task => task.remote?.remote === remote)
    const shown = own.filter(task => task.state !== 'done' || ['restore', 'verify'].includes(task.kind))
    table.setRows(shown)
    update(counts, countStates(shown))
    tasksCard.hidden = shown.length === 0
    // Requests to a store can cost money, so it is listed again only when a task has ended.
    const lastEnd = own.map(task => task.ended ?? '').sort().at(-1) ?? ''
    if (lastEnd !== listedAfter) listing.reload()
    listedAfter = lastEnd
  })
  await start()
}
