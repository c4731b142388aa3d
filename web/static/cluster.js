// Pages about the cluster as a whole.
import { add, ago, ask, bytes, call, chart, command, count, every, fill, h, ms, quote, seconds, session, share, stream, toast, told, when } from './lib.js'

const healthText = { healthy: 'Healthy', degraded: 'Degraded, no data lost', critical: 'Critical: action required' }
const healthClass = { healthy: 'ok', degraded: 'warn', critical: 'bad' }
const keep = 150 // points of a chart

// load turns counters that only rise into rates.
function load() {
  let before
  const points = { reads: [], writes: [], in: [], out: [] }
  return now => {
    const sum = k => (now.media ?? []).reduce((n, m) => n + Number(m[k] ?? 0), 0)
    const is = { t: new Date(now.time) / 1000, reads: sum('reads'), writes: sum('writes'), in: sum('writtenBytes'), out: sum('readBytes') }
    const dt = before && is.t - before.t
    for (const k in points) {
      if (dt > 0) points[k].push(Math.max(0, (is[k] - before[k]) / dt))
      if (points[k].length > keep) points[k].shift()
    }
    before = is
    return points
  }
}

const capacity = s => {
  const total = Number(s.usableTotalBytes ?? 0)
  const free = Number(s.usableFreeBytes ?? 0)
  const used = total ? 1 - free / total : 0
  return [h('div', { class: 'big' }, bytes(free), h('span', { class: 'soft' }, ' free')), share([used, used > .9 ? 'bad' : used > .75 ? 'warn' : '']),
    h('p', { class: 'soft' }, `of ${bytes(total)}, at the default replica count`)]
}

const now = list => h('span', { class: 'soft' }, count(list.at(-1)), '/s')

export async function home(el, signal) {
  const health = h('div', { class: 'card' })
  const room = h('div', { class: 'card' })
  const ops = h('div', { class: 'card' })
  const speed = h('div', { class: 'card' })
  const work = h('div', { class: 'card', hidden: true })
  const news = h('div', { class: 'card' })
  const first = h('div', { class: 'card', hidden: true })
  add(el, h('div', { class: 'cards' }, health, room), h('div', { class: 'cards' }, ops, speed), first, work, news)
  const rates = load()
  every(2, signal, async () => {
    const r = rates(await call('MemberService/GetLoad', {}, signal))
    fill(ops, h('h2', {}, 'Volume IOPS'), chart(r.reads, r.writes), h('div', { class: 'key' }, h('span', {}, h('i', { class: 'a' }), 'read ', now(r.reads)), h('span', {}, h('i', { class: 'b' }), 'write ', now(r.writes))))
    fill(speed, h('h2', {}, 'Throughput'), chart(r.out, r.in), h('div', { class: 'key' }, h('span', {}, h('i', { class: 'a' }), 'read ', h('span', { class: 'soft' }, bytes(r.out.at(-1)), '/s')),
      h('span', {}, h('i', { class: 'b' }), 'write ', h('span', { class: 'soft' }, bytes(r.in.at(-1)), '/s'))))
  })
  return every(5, signal, async () => {
    const s = await call('ClusterService/GetStatus', {}, signal)
    fill(health, h('div', { class: 'big ' + healthClass[s.health] }, healthText[s.health] ?? s.health), (s.problems ?? []).map(p => h('p', { class: p.severity === 'note' ? 'soft' : '' }, p.text, h('br'), h('span', { class: 'soft' }, '→ ', p.fix))),
      h('p', { class: 'soft' }, `${s.nodesUp ?? 0} of ${s.nodesTotal ?? 0} nodes up · ${(s.processes ?? []).length} server${(s.processes ?? []).length === 1 ? '' : 's'} · version ${s.version}`),
      s.repair && h('p', {}, `Repair in progress: ${bytes(s.repair.bytes)} left`, s.repair.rate && `, ${bytes(s.repair.rate)}/s`, s.repair.left && `, about ${Math.ceil(seconds(s.repair.left) / 60)} min`))
    fill(room, h('h2', {}, 'Capacity'), ...capacity(s))
    if (s.stale) return // without a quorum the other calls would only time out
    const [tasks, names] = await Promise.all([call('TaskService/ListTasks', {}, signal), call('NamespaceService/ListDirectory', { limit: 1 }, signal)])
    first.hidden = !!names.entries
    if (!names.entries) {
      fill(first, h('h2', {}, 'First steps'), h('p', {}, 'Create a ', h('a', { href: '#volumes' }, 'volume'), ' (a disk), a ', h('a', { href: '#fs' }, 'file system'), ' or a ', h('a', { href: '#db' }, 'database'), ' here, or in a terminal:'),
        command('atoll volume create disk1 10G'), command('atoll fs create photos'), command('redis-cli -p 6380 SET greeting hello'))
    }
    const busy = tasks.tasks ?? []
    work.hidden = !busy.length
    fill(work, h('h2', {}, 'Background tasks'), busy.map(t => h('p', {}, t.what, ' ', h('span', { class: 'soft' }, t.total > 0 ? Math.floor(100 * (t.done ?? 0) / t.total) + '%' : ''), share([t.total > 0 ? (t.done ?? 0) / t.total : 0, '']))))
    const list = []
    await stream('MemberService/ListEvents', { limit: 8 }, e => list.unshift(e), signal)
    fill(news, h('div', { class: 'head' }, h('h2', { class: 'grow' }, 'Recent events'), h('a', { href: '#events' }, 'All events')), eventTable(list))
  })
}

const level = { warn: 'warn', error: 'bad' }
// say puts an event into words, as the command line does.
const say = e => !e.object ? e.text : ['call', 'security', 'controller'].includes(e.kind) ? `${e.text}: ${e.object}` : `${e.object} ${e.text}`
const eventTable = list => list.length ? h('div', { class: 'scroll' }, h('table', { class: 'events' }, h('tbody', {}, list.map(e => h('tr', {}, h('td', {}, when(e.time)), h('td', { class: 'n ' + (level[e.level] ?? '') }, say(e)), h('td', { class: 'soft' }, e.actor ? 'by ' + e.actor : '')))))) : h('p', { class: 'soft' }, 'Nothing yet.')

export async function events(el, signal) {
  const list = []
  const box = h('div', { class: 'card' })
  const find = h('input', { type: 'search', placeholder: 'Filter', 'aria-label': 'Filter', oninput: () => draw() })
  const only = h('select', { 'aria-label': 'Level', onchange: () => draw() }, [['info', 'Everything'], ['warn', 'Warnings and errors'], ['error', 'Errors']].map(([v, t]) => h('option', { value: v }, t)))
  const rank = ['info', 'warn', 'error']
  const draw = () => {
    const words = find.value.toLowerCase()
    fill(box, eventTable(list.filter(e => rank.indexOf(e.level) >= rank.indexOf(only.value) && (say(e) + ' ' + (e.actor ?? '')).toLowerCase().includes(words)).slice(0, 500)))
  }
  add(el, h('div', { class: 'head' }, h('h1', { class: 'grow' }, 'Events'), only, find), box)
  let later
  await stream('MemberService/ListEvents', { follow: true, limit: 2000 }, e => {
    if (e.id) list.unshift(e)
    clearTimeout(later)
    later = setTimeout(draw, 50)
  }, signal)
}

export async function nodes(el, signal) {
  const box = h('div', { class: 'nodes' })
  const servers = h('div', { class: 'card' })
  add(el, h('div', { class: 'head' }, h('h1', { class: 'grow' }, 'Nodes'), h('button', { onclick: join }, 'Add a machine…')), box, h('p'), servers)
  const set = (n, state) => call('ClusterService/SetNode', { id: n.id, state }).then(() => { toast(`Node ${n.id} is now ${state}.`, `atoll node ${state === 'draining' ? 'drain' : 'undrain'} ${n.id}`); return draw() }).catch(told)
  const hurt = (n, fault) => call('DemoService/Inject', { node: n.id, fault }).then(r => { toast(r.message, `atoll demo ${fault} ${n.id}`); return draw() }).catch(told)
  const draw = async () => {
    const [s, list] = await Promise.all([call('ClusterService/GetStatus', {}, signal), call('ClusterService/ListNodes', {}, signal)])
    fill(box, ...(list.nodes ?? []).filter(n => n.state !== 'removed').map(n => {
      const used = 1 - Number(n.freeBytes ?? 0) / Math.max(1, Number(n.totalBytes ?? 0))
      const well = n.up && n.condition === 'up'
      return h('div', { class: 'card node' + (well ? '' : n.up ? ' warn' : ' bad') }, h('div', { class: 'head' }, h('h2', { class: 'grow' }, 'Node ', n.id), h('span', { class: 'pill ' + (well ? 'ok' : n.up ? 'warn' : 'bad') }, n.condition)),
        share([used, used > .9 ? 'bad' : used > .75 ? 'warn' : '']), h('p', { class: 'soft' }, `${bytes(n.freeBytes)} of ${bytes(n.totalBytes)} free · ${n.segments ?? 0} segments`),
        h('p', { class: 'soft' }, `${n.host}${n.rack ? ', rack ' + n.rack : ''}${seconds(n.appendP99) ? ' · p99 write latency ' + ms(n.appendP99) : ''}`, n.errors > 0 && h('span', { class: 'bad' }, ` · ${n.errors} errors`)),
        n.copyBytes > 0 && h('p', {}, `${bytes(n.copyBytes)} left to copy to this node`), n.path && h('p', { class: 'soft mono n' }, n.path),
        h('p', {}, n.state === 'draining' ? h('button', { onclick: () => set(n, 'active') }, 'Undrain') : h('button', { onclick: () => set(n, 'draining') }, 'Drain'), ' ',
          s.demo && (n.up ? ['kill', 'pause', 'slow', 'corrupt'].map(f => [h('button', { class: 'danger', onclick: () => hurt(n, f) }, f), ' ']) : h('button', { class: 'main', onclick: () => hurt(n, 'revive') }, 'revive'))))
    }))
    fill(servers, h('h2', {}, 'Servers'), h('div', { class: 'scroll' }, h('table', {}, h('thead', {}, h('tr', {}, ['Host', 'Roles', 'API', 'NBD', 'Version', 'Up'].map(t => h('th', {}, t)))),
      h('tbody', {}, (s.processes ?? []).map(p => h('tr', {}, h('td', {}, p.host, p.answering && h('span', { class: 'soft' }, ' (this one)')), h('td', {}, (p.roles ?? []).join(', ')), h('td', { class: 'mono' }, p.api ?? ''), h('td', { class: 'mono' }, p.nbd ?? ''), h('td', {}, p.version), h('td', {}, ago(p.started).replace(' ago', ''))))))))
  }
  return every(3, signal, draw)
}

async function join() {
  try {
    const t = await call('ClusterService/CreateToken')
    const box = ask({ title: 'Add a machine', note: 'Run this on it within the hour, with this server\'s address and one --disk for each disk. The token can be used once.', button: 'Done', run: () => {} })
    box.querySelector('.note').after(command(`atoll server --join HOST:7400 --token ${t.token} --disk /mnt/a`))
  } catch (err) { told(err) }
}

export async function trash(el, signal) {
  const box = h('div', { class: 'card' })
  add(el, h('div', { class: 'head' }, h('h1', { class: 'grow' }, 'Trash')), box)
  const draw = async () => {
    const list = (await call('TrashService/ListTrash', {}, signal)).entries ?? []
    const back = e => call('TrashService/RestoreTrash', { id: e.id }).then(r => { toast(`Restored ${r.path}.`, 'atoll trash restore ' + quote(e.path)); return draw() }).catch(told)
    const purge = e => ask({ title: `Permanently delete ${e.path}?`, note: 'Its data and all its versions are lost.', danger: true, button: 'Delete permanently', run: async () => { await call('TrashService/PurgeTrash', { id: e.id }); await draw() } })
    fill(box, list.length ? h('div', { class: 'scroll' }, h('table', {}, h('thead', {}, h('tr', {}, ['Name', 'Kind', 'Removed', 'Expires', ''].map(t => h('th', {}, t)))), h('tbody', {}, list.map(e => h('tr', {}, h('td', { class: 'n' }, e.path), h('td', {}, e.kind), h('td', {}, when(e.removed)),
      h('td', {}, e.expires ? new Date(e.expires).toLocaleString() : 'never'), h('td', { class: 'acts' }, h('button', { class: 'link', onclick: () => back(e) }, 'Restore'), h('button', { class: 'link danger', onclick: () => purge(e) }, 'Delete'))))))) : h('p', { class: 'soft' }, 'The trash is empty. Removed media stay here for a day by default.'))
  }
  return draw()
}

export async function users(el, signal) {
  const box = h('div', { class: 'card' })
  const draw = async () => {
    const list = (await call('UserService/ListUsers', {}, signal)).users ?? []
    const passwd = u => ask({ title: `Password of ${u.name}`, fields: [{ name: 'password', label: 'New password', type: 'password' }], run: async f => { await call('UserService/UpdateUser', { name: u.name, password: f.password }); toast('The password is changed.', 'atoll user passwd ' + quote(u.name)); await draw() } })
    const remove = u => ask({ title: `Remove the user ${u.name}?`, danger: true, button: 'Remove', run: async () => { await call('UserService/DeleteUser', { name: u.name }); toast(`${u.name} is removed.`, 'atoll user rm ' + quote(u.name)); await draw() } })
    fill(box, h('table', {}, h('thead', {}, h('tr', {}, ['Name', 'Role', 'Password', ''].map(t => h('th', {}, t)))), h('tbody', {}, list.map(u => h('tr', {}, h('td', { class: 'n' }, u.name), h('td', {}, u.admin ? 'administrator' : 'user'), h('td', {}, u.hasPassword ? 'set' : h('span', { class: 'soft' }, 'none')),
      h('td', { class: 'acts' }, h('button', { class: 'link', onclick: () => passwd(u) }, 'Password…'), u.name !== 'root' && h('button', { class: 'link danger', onclick: () => remove(u) }, 'Remove')))))))
  }
  const create = () => ask({
    title: 'New user', fields: [{ name: 'name', label: 'Name' }, { name: 'password', label: 'Password', type: 'password' }, { name: 'admin', label: 'Role', options: [['', 'user: own media only'], ['yes', 'administrator']] }],
    run: async f => { await call('UserService/CreateUser', { name: f.name, password: f.password, strict: true, admin: !!f.admin }); toast(`Added user ${f.name}.`, 'atoll user add ' + quote(f.name)); await draw() },
  })
  add(el, h('div', { class: 'head' }, h('h1', { class: 'grow' }, 'Users'), session.get()?.root && h('button', { class: 'main', onclick: create }, 'New user…')), box)
  return draw()
}

export async function settings(el, signal) {
  const found = h('div', { class: 'card' }, h('h2', {}, 'Doctor'), h('p', { class: 'soft' }, 'Checking…'))
  const box = h('div', { class: 'card' })
  add(el, h('div', { class: 'head' }, h('h1', { class: 'grow' }, 'Settings of this server')), found, box)
  const list = (await call('ClusterService/GetConfig', {}, signal)).settings ?? []
  fill(box, h('h2', {}, 'Settings'), h('p', { class: 'soft' }, 'They come from flags, the environment or a file, and are read at startup.'), h('div', { class: 'scroll' }, h('table', {}, h('tbody', {}, list.map(s => h('tr', {}, h('td', { class: 'mono' }, s.key), h('td', { class: 'mono n' }, s.value || '–'), h('td', { class: 'soft' }, s.origin)))))))
  const icon = { ok: ['✓', 'ok'], warn: ['!', 'warn'], fail: ['✗', 'bad'] }
  const r = await call('ClusterService/Diagnose', {}, signal)
  fill(found, h('h2', {}, 'Doctor'), (r.findings ?? []).map(f => h('p', {}, h('b', { class: icon[f.level]?.[1] }, icon[f.level]?.[0] ?? '?', ' '), f.what, f.fix && h('span', { class: 'soft' }, ' → ', f.fix))))
}
