// This server's settings, and what "atoll doctor" finds.
import { call } from '../lib/api.js'
import { add, fill, h } from '../lib/dom.js'
import { problemList } from '../lib/problems.js'
import { fetchStatus } from '../lib/status.js'
import { Table } from '../lib/table.js'
import { attempt, button, card, cardHead, pageHead, pill } from '../lib/widgets.js'

/** @typedef {{key: string, value?: string, origin: string}} Setting */
/** @typedef {{level: string, what: string, fix?: string, code?: string}} Finding */

/** @param {Finding} finding */
function findingRow({ level, what, fix }) {
  return h('li', {},
    pill(level, level === 'ok' ? 'ok' : level === 'warn' ? 'warn' : 'bad'),
    h('div', {}, what, fix && h('div', { class: 'soft' }, fix)))
}

/** @type {import('../lib/types.js').Page} */
export async function settingsPage({ root, signal }) {
  const findings = h('ul', { class: 'findings' })
  const problems = h('div')
  const diagnose = async () => {
    fill(findings, h('li', { class: 'soft' }, 'Checking…'))
    const [answer, status] = await Promise.all([call('ClusterService/Diagnose', {}, signal), fetchStatus(signal)]).finally(() => fill(findings))
    const amongCauses = (/** @type {Finding} */ finding) => status.problems?.some(problem => problem.code === finding.code)
    fill(problems, problemList(status.causes))
    fill(findings, /** @type {Finding[]} */ (answer.findings ?? []).filter(finding => !amongCauses(finding)).map(findingRow))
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
    card(cardHead('Doctor', button('Check again', diagnose)), problems, findings),
    card(cardHead('This server'), h('p', { class: 'soft' }, 'Settings come from flags, the environment or a file, and are read at startup.'), table.element))
  await Promise.all([attempt(diagnose), call('ClusterService/GetConfig', {}, signal).then(({ settings = [] }) => table.setRows(settings))])
}
