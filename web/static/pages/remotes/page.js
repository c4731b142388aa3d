// The remotes, their rules, and the age of each medium's last good copy.
import { call } from '../../lib/api.js'
import { copyCondition } from '../../lib/copies.js'
import { add, h, update } from '../../lib/dom.js'
import { atoll, bytes, duration, plural, seconds } from '../../lib/format.js'
import { mediumLink, remoteLink } from '../../lib/links.js'
import { menu } from '../../lib/menu.js'
import { fetchClusterPermissions, may } from '../../lib/permissions.js'
import { poller } from '../../lib/poll.js'
import { Table } from '../../lib/table.js'
import { toast } from '../../lib/toast.js'
import { button, card, cardHead, facts, pageHead, pill, when } from '../../lib/widgets.js'
import { describeSchedule } from '../medium/schedule.js'
import { addRemote, removeRemote } from './definition.js'
import { ruleCards } from './rules.js'

/** @typedef {import('../../lib/types.js').CopyState} CopyState */
/** @typedef {import('../../lib/types.js').RemoteSummary} RemoteSummary */
/** @typedef {import('./types.js').Remote} Remote */

const kindNames = { s3: 'S3 store', directory: 'Directory', atoll: 'Cluster' }

/**
 * @param {Remote} remote
 * @param {RemoteSummary} summary
 * @param {() => Promise<void>} refresh
 * @returns {HTMLElement}
 */
function remoteCard(remote, { media = 0, overdue = 0 }, refresh) {
  const head = cardHead(remote.name,
    remote.kind !== 'atoll' && h('a', { class: 'button', href: remoteLink(remote.name) }, 'Copies'),
    menu(`remote ${remote.name}`, () => [{ label: 'Remove…', run: () => removeRemote(remote.name).then(refresh), danger: true }]))
  return card(head, facts([
    [kindNames[remote.kind] ?? remote.kind, remote.address],
    ['Key', remote.unencrypted ? pill('not encrypted', 'warn') : remote.keyFile],
    ['Access', remote.readOnly && 'read-only'],
    ['Rate limit', remote.rate && `${bytes(remote.rate)}/s for each server`],
    ['Verified', remote.scrub && [when(remote.scrub.verified) ?? 'never', h('div', { class: 'error' }, remote.scrub.error)]],
    ['Copies of', [plural(media, 'medium', 'media'), overdue > 0 && [' ', pill(`${overdue} overdue`, 'bad')]]],
  ]))
}

/** @param {CopyState} copy */
async function copyNow({ medium, remote }) {
  await call('RemoteService/CopyToRemote', { remote, media: [medium] })
  toast(`Started a copy of ${medium} to ${remote}.`, atoll('remote copy', [remote, medium]))
}

/** @type {import('../../lib/types.js').Page} */
export async function remotesPage({ root, signal }) {
  /** @type {Set<string>} the remotes that take copies by command */
  let writable = new Set()
  const table = new Table(/** @type {import('../../lib/table.js').TableOptions<CopyState>} */ ({
    noun: ['copy', 'copies'],
    key: copy => `${copy.remote} ${copy.medium} ${copy.trashed ? copy.time : ''}`,
    label: copy => `${copy.medium} at ${copy.remote}`,
    searchText: copy => `${copy.medium} ${copy.remote} ${copyCondition(copy)[0]}`,
    sort: 'Medium',
    empty: [
      h('h2', {}, 'No medium has a copy outside the cluster'),
      h('p', {}, 'Versions are lost with the cluster. Add a remote, and a rule that copies media to it.'),
    ],
    columns: [
      {
        title: 'Medium', class: 'name', sortBy: copy => copy.medium,
        cell: copy => [
          copy.trashed ? copy.medium : h('a', { href: mediumLink(copy.medium) }, copy.medium),
          copy.error && h('div', { class: 'soft' }, copy.error),
          copy.damagedCopies && h('div', { class: 'soft' }, plural(copy.damagedCopies, 'damaged copy', 'damaged copies')),
        ],
      },
      { title: 'Remote', class: 'minor', sortBy: copy => copy.remote, cell: copy => copy.remote },
      { title: 'State', sortBy: copy => copyCondition(copy)[0], cell: copy => pill(...copyCondition(copy)) },
      { title: 'Last copy', sortBy: copy => copy.time ? Date.parse(copy.time) : 0, cell: copy => when(copy.time) },
      { title: 'Version', class: 'number minor', cell: copy => copy.version },
      { title: 'Every', class: 'minor', sortBy: copy => seconds(copy.interval), cell: copy => copy.interval && duration(seconds(copy.interval)) },
      { title: 'Keeps', class: 'minor', cell: copy => describeSchedule(copy.keep) },
      {
        title: 'Actions', class: 'actions minor',
        cell: copy => writable.has(copy.remote) && !copy.trashed && button('Copy now', () => copyNow(copy).then(refresh), 'link'),
      },
    ],
  }))
  const cards = h('div', { class: 'cards', hidden: true })
  const rules = ruleCards(() => refresh())
  const addable = may(await fetchClusterPermissions(['AddRemote'], signal), 'AddRemote')
  add(root, pageHead('Remotes', addable && button('Add remote…', () => addRemote().then(refresh), 'main')),
    !addable && h('p', { class: 'soft' }, 'Media hold locks, so a remote can be added only with atoll on a server’s own machine.'),
    cards, rules.elements, card(cardHead('Last copies'), table.element))
  const { start, refresh } = poller(5, signal, async () => {
    /** @type {{remotes?: Remote[], summaries?: RemoteSummary[], media?: CopyState[]}} */
    const { remotes = [], summaries = [], media = [] } = await call('RemoteService/ListRemotes', {}, signal)
    writable = new Set(remotes.filter(remote => remote.kind !== 'atoll' && !remote.readOnly).map(remote => remote.name))
    cards.hidden = remotes.length === 0
    update(cards, remotes.map((remote, i) => remoteCard(remote, summaries[i], refresh)))
    table.setRows(media)
    rules.show(await call('RemoteService/ListRemoteRules', {}, signal), [...writable])
  })
  await start()
}
