// The rules that copy media on a schedule, and the media that nothing protects.
import { call, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { atoll, plural } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { menu } from '../../lib/menu.js'
import { parseSeconds } from '../../lib/quantity.js'
import { Table } from '../../lib/table.js'
import { toast } from '../../lib/toast.js'
import { button, card, cardHead, pill, when } from '../../lib/widgets.js'
import { describeSchedule } from '../medium/schedule.js'
import { noteList } from './tasks.js'

/**
 * @typedef {object} Rule
 * @property {string} name
 * @property {string} remote
 * @property {string} keep
 * @property {string[]} [paths]
 * @property {string[]} [exclude]
 * @property {string} [at]
 * @property {string} [timeZone]
 * @property {string} [keepDeleted] a duration in seconds, such as "3600s"
 * @property {string} [lock] a duration in seconds
 * @property {string} [lockError]
 * @property {boolean} [paused]
 * @property {number} [media]
 * @property {string} [last]
 * @property {string} [error]
 */

/** @typedef {{rules?: Rule[], unprotected?: {count?: number, names?: string[]}}} RuleList */

/**
 * @param {string} text one name on each line
 * @param {string[]} [known] these names keep their spaces
 * @returns {string[]}
 */
const namesIn = (text, known) => text.split(/\r?\n/).map(line => known?.includes(line) ? line : line.trim()).filter(Boolean)

/**
 * Refuses a name that nothing has, which would make the rule look as if it covered something.
 * @param {string[]} names
 */
async function checkExist(names) {
  for (const path of names) {
    await call('NamespaceService/GetEntry', { path: path.replace(/\/$/, '') }).catch(error => {
      throw error.code === 'NOT_EXIST' ? new UserError(`Nothing is called “${path}”. Give one name on each line.`) : error
    })
  }
}

/**
 * Adds a rule or, if the given one has a name, changes it.
 * @param {Partial<Rule>} rule
 * @param {string[]} remotes the choice for a new rule
 */
function editRule(rule, remotes) {
  return ask({
    title: rule.name ? `Rule ${rule.name}` : 'New rule',
    note: 'A rule copies its media as of one instant, now and in each period, and deletes its older copies.',
    fields: [
      !rule.name && { name: 'name', label: 'Name' },
      !rule.name && { name: 'remote', label: 'Remote', options: remotes.map(remote => [remote, remote]) },
      {
        name: 'lines', label: 'Media and directories', type: 'textarea', value: rule.paths?.join('\n'), optional: true,
        placeholder: 'all media', help: 'One name on each line. Leave it empty for all media, including future ones.',
      },
      { name: 'keep', label: 'Copies to keep', value: rule.keep ?? 'daily=30', help: 'Such as hourly=24,daily=30,monthly=12 or every=15m:8.' },
      { name: 'at', label: 'Time of daily copies', value: rule.at, placeholder: '00:00', optional: true, advanced: true },
      { name: 'timeZone', label: 'Time zone', value: rule.timeZone, placeholder: 'UTC', help: 'Such as Europe/Berlin.', optional: true, advanced: true },
      { name: 'excluded', label: 'Leave out', type: 'textarea', value: rule.exclude?.join('\n'), optional: true, advanced: true },
      {
        name: 'deletedFor', label: 'Keep deleted media for', value: rule.keepDeleted, placeholder: 'no limit', help: 'A time such as 90d.',
        optional: true, advanced: true,
      },
    ],
    run: async ({ name = rule.name, remote = rule.remote, lines, keep, at, timeZone, excluded, deletedFor }) => {
      /** @type {RuleList} */
      const { rules = [] } = await call('RemoteService/ListRemoteRules')
      // The server would replace the other rule, and the new retention could delete its copies.
      if (!rule.name && rules.some(other => other.name === name)) throw new UserError(`The rule ${name} exists already.`)
      const paths = namesIn(lines, rule.paths)
      const exclude = namesIn(excluded, rule.exclude)
      await checkExist([...paths, ...exclude].filter(path => !rule.paths?.includes(path) && !rule.exclude?.includes(path)))
      const all = paths.length === 0
      const keepDeleted = deletedFor ? `${await parseSeconds(deletedFor)}s` : undefined
      const request = { name, remote, paths, all, keep, exclude, at, timeZone, keepDeleted, lock: rule.lock }
      const { notes } = await call('RemoteService/SetRemoteRule', request)
      toast(`Saved the rule ${name}.`, atoll('remote rule set', [name, remote, ...all ? [] : paths], all && '--all', '--keep', keep,
        exclude.flatMap(path => ['--exclude', path]), at && ['--at', at], timeZone && ['--time-zone', timeZone], deletedFor && ['--keep-deleted', deletedFor],
        rule.lock && ['--lock', rule.lock]))
      if (notes) ask({ title: `Saved the rule ${name}`, body: noteList(notes) })
    },
  })
}

const updates = {
  run: { change: { run: true }, done: 'Started' },
  pause: { change: { paused: true }, done: 'Paused' },
  resume: { change: { paused: false }, done: 'Resumed' },
}

/**
 * @param {Rule} rule
 * @param {keyof typeof updates} verb
 */
async function updateRule({ name }, verb) {
  await call('RemoteService/UpdateRemoteRule', { name, ...updates[verb].change })
  toast(`${updates[verb].done} the rule ${name}.`, atoll(`remote rule ${verb}`, [name]))
}

/** @param {Rule} rule */
function removeRule({ name }) {
  return ask({
    title: `Remove the rule ${name}?`,
    note: 'Its running copies are canceled. Its finished copies stay in the store.',
    button: 'Remove',
    danger: true,
    run: async () => {
      await call('RemoteService/RemoveRemoteRule', { name })
      toast(`Removed the rule ${name}.`, atoll('remote rule rm', [name]))
    },
  })
}

/**
 * @param {() => Promise<void>} refresh
 * @returns {Table<Rule>}
 */
function ruleTable(refresh) {
  return new Table(/** @type {import('../../lib/table.js').TableOptions<Rule>} */ ({
    key: rule => rule.name,
    sort: 'Rule',
    empty: 'There are no rules. A rule copies media to a store on a schedule.',
    columns: [
      {
        title: 'Rule', class: 'name', sortBy: rule => rule.name,
        cell: rule => [
          rule.name,
          h('div', { class: 'soft' }, `Copies ${rule.paths?.join(', ') ?? 'all media'} to ${rule.remote}; keeps ${describeSchedule(rule.keep)}`),
          rule.exclude && h('div', { class: 'soft' }, `Leaves out ${rule.exclude.join(', ')}`),
          rule.lock && h('div', { class: 'soft' }, 'Keeps its copies locked'),
          h('div', { class: 'error' }, rule.error ?? rule.lockError),
        ],
      },
      { title: 'State', cell: rule => rule.paused ? pill('paused', 'warn') : rule.error || rule.lockError ? pill('failed', 'bad') : pill('active', 'ok') },
      { title: 'Media', class: 'number minor', cell: rule => rule.media ?? 0 },
      { title: 'Last run', class: 'minor', cell: rule => when(rule.last) },
      {
        title: 'Actions', class: 'actions',
        cell: rule => menu(`rule ${rule.name}`, () => [
          !rule.paused && { label: 'Run now', run: () => updateRule(rule, 'run').then(refresh) },
          { label: rule.paused ? 'Resume' : 'Pause', run: () => updateRule(rule, rule.paused ? 'resume' : 'pause').then(refresh) },
          { label: 'Edit…', run: () => editRule(rule, []).then(refresh) },
          { label: 'Remove…', run: () => removeRule(rule).then(refresh), danger: true },
        ]),
      },
    ],
  }))
}

/**
 * @param {() => Promise<void>} refresh
 * @returns {{elements: HTMLElement[], show: (list: RuleList, writable: string[]) => void}}
 */
export function ruleCards(refresh) {
  /** @type {string[]} */
  let remotes = []
  const create = (/** @type {string[]} */ paths) => {
    if (remotes.length === 0) throw new UserError('A rule needs a writable store. Add one as a remote first.')
    return editRule({ paths }, remotes).then(refresh)
  }
  const rules = ruleTable(refresh)
  const unprotected = new Table(/** @type {import('../../lib/table.js').TableOptions<string>} */ ({
    key: name => name,
    searchText: name => name,
    empty: '',
    bulkActions: [{ label: 'Protect…', run: create }],
    columns: [{ title: 'Medium', class: 'name', cell: name => h('a', { href: mediumLink(name) }, name) }],
  }))
  const warning = h('p', { class: 'banner warn' })
  const rulesCard = card(cardHead('Rules', button('New rule…', () => create([]))), rules.element)
  const unprotectedCard = card(cardHead('Unprotected media'), warning, unprotected.element)
  rulesCard.hidden = unprotectedCard.hidden = true
  return {
    elements: [rulesCard, unprotectedCard],
    show(list, writable) {
      const { count = 0, names = [] } = list.unprotected ?? {}
      remotes = writable
      rules.setRows(list.rules ?? [])
      rulesCard.hidden = writable.length === 0 && !list.rules
      unprotected.setRows(names)
      unprotectedCard.hidden = count === 0
      warning.textContent = `No active rule, remote schedule or mirror covers ${plural(count, 'medium', 'media')}.`
    },
  }
}
