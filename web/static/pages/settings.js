// This server's settings, and what "atoll doctor" finds.
import { call } from '../lib/api.js'
import { add, fill, h } from '../lib/dom.js'
import { Table } from '../lib/table.js'
import { attempt, button, card, cardHead, pageHead, pill } from '../lib/widgets.js'

/** @typedef {{key: string, value?: string, origin: string}} Setting */
/** @typedef {{level: string, what: string, fix?: string}} Finding */

/** @param {Finding} finding */
function findingRow({ level, what, fix }) {
  return h('li', {},
    pill(level, level === 'ok' ? 'ok' : level === 'warn' ? 'warn' : 'bad'),
    h('div', {}, what, fix && h('div', { class: 'soft' }, fix)))
}

/** @type {import('../lib/types.js').Page} */
export async function settingsPage({ root, signal }) {
  const findings = h('ul', { class: 'findings' })
  const diagnose = async () => {
    fill(findings, h('li', { class: 'soft' }, 'Checking…'))
    const answer = await call('ClusterService/Diagnose', {}, signal).finally(() => fill(findings))
    fill(findings, (answer.findings ?? []).map(findingRow))
  }
  const table = new Table(/** @type {import('../lib/table.js').TableOptions<Setting>} */ ({
    noun: ['setting', 'settings'],
    key: setting => setting.key,
    searchText: setting => `${setting.key} ${setting.value ?? ''} ${setting.origin}`,
    sort: 'Setting',
    empty: 'No settings.',
    columns: [
      { title: 'Setting', sortBy: setting => setting.key, cell: setting => h('code', {}, setting.key) },
      { title: 'Value', class: 'name', cell: ({ value }) => value ? h('code', {}, value) : h('span', { class: 'soft' }, '–') },
      { title: 'Origin', class: 'minor', sortBy: setting => setting.origin, cell: ({ origin }) => h('span', { class: origin === 'default' && 'soft' }, origin) },
    ],
  }))
  add(root,
    pageHead('Settings'),
    card(cardHead('Doctor', button('Check again', diagnose)), findings),
    card(cardHead('This server'), h('p', { class: 'soft' }, 'Settings come from flags, the environment or a file, and are read at startup.'), table.element))
  await Promise.all([attempt(diagnose), call('ClusterService/GetConfig', {}, signal).then(({ settings = [] }) => table.setRows(settings))])
}
