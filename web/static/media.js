// Volumes, file systems and databases, with their versions.
import { add, ask, bytes, call, command, every, fill, h, parseSize, quote, stream, toast, told, when } from './lib.js'

const kinds = {
  volume: { title: 'Volumes', one: 'volume', cli: 'volume', none: 'A volume is a disk for virtual machines and programs, over NBD.' },
  fs: { title: 'File systems', one: 'file system', cli: 'fs', none: 'A file system is mounted, or used here and over HTTP.' },
  db: { title: 'Databases', one: 'database', cli: 'db', none: 'A database speaks Redis’s protocol, and keeps every write on all replicas.' },
}
const kept = r => (r ?? '').replace('replicas=', '').replace(/^(\d+)$/, 'replicas: $1').replace('ec=', 'erasure coded ')
const link = name => '#medium/' + encodeURIComponent(name)

export async function media(el, signal, kind) {
  const k = kinds[kind]
  const box = h('div', { class: 'card' })
  const find = h('input', { type: 'search', placeholder: 'Find by name', 'aria-label': 'Find by name', oninput: () => draw() })
  let list = []
  const draw = () => {
    const some = list.filter(v => v.name.toLowerCase().includes(find.value.toLowerCase()))
    const head = kind === 'volume' ? ['Name', 'Size', 'Used', 'Versions', 'Redundancy', 'Clients', 'Created'] : ['Name', 'Used', 'Versions', 'Redundancy', 'Owner', 'Created']
    const row = v => [h('td', { class: 'n' }, h('a', { href: link(v.name) }, v.name)), kind === 'volume' && h('td', { class: 'r' }, bytes(v.sizeBytes)), h('td', { class: 'r' }, v.mappedBytes === undefined ? '–' : bytes(v.mappedBytes)),
      h('td', { class: 'r' }, v.versions ?? '–'), h('td', {}, kept(v.redundancy)), kind === 'volume' ? h('td', { class: 'r' }, v.connections ?? 0) : h('td', {}, v.owner), h('td', {}, when(v.created))]
    const right = ['Size', 'Used', 'Versions', 'Clients']
    fill(box, some.length ? h('div', { class: 'scroll' }, h('table', {}, h('thead', {}, h('tr', {}, head.map(t => h('th', { class: right.includes(t) ? 'r' : '' }, t)))), h('tbody', {}, some.map(v => h('tr', {}, row(v)))))) : h('p', { class: 'soft' }, list.length ? 'No name matches.' : 'None yet. ' + k.none))
  }
  const load = async () => {
    const all = []
    for (let after = '', more = true; more;) {
      const r = await call('VolumeService/ListVolumes', { kind, after, limit: 1000 }, signal)
      all.push(...r.volumes ?? [])
      after = r.next
      more = !!after && all.length < 10000
    }
    list = all
    draw()
  }
  const create = () => ask({
    title: `New ${k.one}`, button: 'Create',
    fields: [{ name: 'name', label: 'Name' }, kind === 'volume' && { name: 'size', label: 'Size (thin-provisioned)', value: '10G' },
      { name: 'redundancy', label: 'Redundancy', options: [['', 'default replica count'], ['replicas=3', '3 replicas'], ['replicas=2', '2 replicas'], ['replicas=1', '1 replica: no redundancy'], ['ec=2+1', 'erasure coded 2+1: tolerates one node failure'], ['ec=4+2', 'erasure coded 4+2: tolerates two node failures']] }].filter(Boolean),
    run: async f => {
      const v = await call('VolumeService/CreateVolume', { name: f.name, kind, redundancy: f.redundancy, sizeBytes: kind === 'volume' ? parseSize(f.size) : undefined })
      toast(`Created ${v.name}.`, `atoll ${k.cli} create ${quote(f.name)}${kind === 'volume' ? ' ' + f.size : ''}${f.redundancy ? ' --redundancy ' + f.redundancy : ''}`)
      location.hash = link(v.name)
    },
  })
  add(el, h('div', { class: 'head' }, h('h1', { class: 'grow' }, k.title), find, h('button', { class: 'main', onclick: create }, `New ${k.one}…`)), box)
  return every(5, signal, load)
}

// map draws which parts of a volume hold data, or differ from a version.
async function map(canvas, note, name, from, size, signal) {
  const cells = 512
  const hit = new Float64Array(cells)
  let sum = 0
  await stream('VersionService/Diff', { name, from }, m => {
    for (const x of m.extents ?? []) {
      if (x.zero && !from) continue
      let off = Number(x.offset ?? 0)
      const end = off + Number(x.length)
      sum += end - off
      while (off < end) {
        const i = Math.min(cells - 1, Math.floor(off * cells / size))
        const next = i === cells - 1 ? end : Math.min(end, Math.max(off + 1, Math.ceil((i + 1) * size / cells)))
        hit[i] += next - off
        off = next
      }
    }
  }, signal)
  const c = canvas.getContext('2d')
  c.clearRect(0, 0, cells, 1)
  c.fillStyle = '#129aa4'
  hit.forEach((n, i) => { if (n) { c.globalAlpha = .25 + .75 * Math.min(1, n * cells / size); c.fillRect(i, 0, 1, 1) } })
  note.textContent = from ? `${bytes(sum)} differ from ${from}` : `${bytes(sum)} hold data`
}

function doors(v) {
  const n = quote(v.name)
  if (v.kind === 'fs') return [command(`atoll mount ${n} /mnt/${v.name.split('/').pop()}`), command(`atoll cp -r . ${n}:/`)]
  if (v.kind === 'db') return [command('redis-cli -p 6380'), command(`SELECT ${v.name}`)]
  return [(v.urls ?? []).map(command), command(`atoll volume attach ${n} --mkfs ext4 --mount /mnt/d`)]
}

export async function medium(el, signal, name) {
  const head = h('div', { class: 'head' })
  const facts = h('div', { class: 'card' })
  const use = h('div', { class: 'card' })
  const past = h('div', { class: 'card' })
  const strip = h('canvas', { class: 'strip', width: 512, height: 1, role: 'img', 'aria-label': 'Which parts hold data' })
  const note = h('span', { class: 'soft' }, 'Loading…')
  const since = h('select', { 'aria-label': 'Compare with', onchange: () => look() })
  const parts = h('div', { class: 'card', hidden: true }, h('div', { class: 'head' }, h('h2', { class: 'grow' }, 'Allocation map'), note, since), strip)
  add(el, head, h('div', { class: 'cards' }, facts, use), parts, past)
  let v
  const look = () => map(strip, note, name, since.value, Number(v.sizeBytes), signal).catch(told)

  const did = async (text, cli) => { toast(text, cli); await draw() }
  const backup = () => ask({
    title: `Snapshot ${name}`, note: 'Creates a version in milliseconds, whatever the size, while clients keep running.', button: 'Snapshot',
    fields: [{ name: 'name', label: 'Name of the version', optional: true, hint: 'only a number' }, { name: 'memo', label: 'Note', optional: true }],
    run: async f => {
      const r = await call('VersionService/CreateVersion', { media: [name], name: f.name, memo: f.memo })
      await did(`Created ${name}@${r.versions[0].number}.`, `atoll backup ${quote(name)}${f.name ? ' --name ' + quote(f.name) : ''}${f.memo ? ' -m ' + quote(f.memo) : ''}`)
    },
  })
  const id = x => `${name}@${x.name || x.number}`
  const clone = x => ask({ title: `Clone ${id(x)}`, note: 'Nothing is copied. The clone survives the deletion of its parent.', button: 'Clone', fields: [{ name: 'to', label: 'Name of the clone' }], run: async f => {
    await call('VersionService/CloneVersion', { source: id(x), name: f.to })
    toast(`Created ${f.to}.`, `atoll clone ${quote(id(x))} ${quote(f.to)}`)
    location.hash = link(f.to)
  } })
  const restore = x => ask({ title: `Roll ${name} back to ${id(x)}?`, note: 'The current state is saved as a version first. Stop the programs that use it.', danger: true, button: 'Restore', run: async () => {
    await call('VersionService/RestoreVersion', { name: id(x), backup: true })
    await did(`Restored ${id(x)}.`, `atoll restore ${quote(id(x))}`)
  } })
  const release = x => call('VersionService/ReleaseVersion', { name: id(x) }).then(() => did(`${name}@release now points to this version.`, `atoll release ${quote(id(x))}`)).catch(told)
  const forget = x => ask({ title: `Delete ${id(x)}?`, note: 'Its clones are not affected.', danger: true, button: 'Delete', run: async () => { await call('VersionService/DeleteVersion', { name: id(x) }); await did(`${id(x)} is deleted.`, `atoll snap rm ${quote(id(x))}`) } })
  const remove = () => ask({ title: `Remove ${name}?`, note: 'It moves to the trash, where it can be restored for a day by default.', danger: true, button: 'Remove', run: async () => {
    await call('TrashService/MoveToTrash', { name })
    toast(`${name} is in the trash.`, `atoll ${kinds[v.kind].cli} rm ${quote(name)}`)
    location.hash = v.kind === 'volume' ? 'volumes' : v.kind
  } })
  const resize = () => ask({ title: `Size of ${name}`, fields: [{ name: 'size', label: 'New size', value: bytes(v.sizeBytes).replace(' ', '').replace('iB', '') }], run: async f => { await call('VolumeService/ResizeVolume', { name, sizeBytes: parseSize(f.size) }); await did(`Resized ${name} to ${f.size}.`, `atoll volume resize ${quote(name)} ${f.size}`) } })

  const draw = async () => {
    v = await call('VolumeService/GetVolume', { name }, signal)
    const r = await call('VersionService/ListVersions', { name }, signal)
    const list = (r.versions ?? []).filter(x => !x.deleting && !x.internal).reverse()
    const k = kinds[v.kind]
    fill(head, h('h1', { class: 'grow' }, h('span', { class: 'soft' }, k.one, ' '), name), v.kind === 'fs' && h('a', { class: 'button', href: '#files/' + encodeURIComponent(name + ':/') }, 'Files'), v.kind === 'volume' && h('button', { onclick: resize }, 'Resize…'), h('button', { class: 'danger', onclick: remove }, 'Remove…'), h('button', { class: 'main', onclick: backup }, 'Snapshot…'))
    const fact = (t, d) => d !== undefined && d !== '' && [h('dt', {}, t), h('dd', {}, d)]
    fill(facts, h('dl', { class: 'facts' }, v.kind === 'volume' && fact('Size', bytes(v.sizeBytes)), fact('Used', v.mappedBytes === undefined ? 'unknown while closed' : bytes(v.mappedBytes)), fact('Redundancy', kept(v.redundancy)),
      fact('Raw usage', v.rawBytes && bytes(v.rawBytes)), fact('Owner', v.owner), fact('Primary', v.server), fact('Clients', v.connections), fact('Clone of', v.parent), fact('Schedule', v.schedule), fact('Description', v.description), fact('Created', when(v.created))))
    fill(use, h('h2', {}, 'Connect'), doors(v))
    fill(past, h('h2', {}, 'Versions'), list.length ? h('div', { class: 'scroll' }, h('table', {}, h('tbody', {}, list.map(x => h('tr', {}, h('td', { class: 'r soft' }, x.number), h('td', { class: 'n' }, h('b', {}, x.name || '–'), ' ', x.last && h('span', { class: 'pill soft' }, 'last'), ' ', x.release && h('span', { class: 'pill ok' }, 'release'), x.memo && h('div', { class: 'soft' }, x.memo), x.children && h('div', { class: 'soft' }, 'clones: ', x.children.join(', '))),
      h('td', {}, when(x.time)), h('td', { class: 'r' }, bytes(x.usedBytes)), h('td', { class: 'acts' }, v.kind === 'fs' && h('a', { href: '#files/' + encodeURIComponent(id(x) + ':/') }, 'Files'), h('button', { class: 'link', onclick: () => clone(x) }, 'Clone'), h('button', { class: 'link', onclick: () => restore(x) }, 'Restore'),
        !x.release && h('button', { class: 'link', onclick: () => release(x) }, 'Release'), h('button', { class: 'link danger', onclick: () => forget(x) }, 'Delete'))))))) : h('p', { class: 'soft' }, 'None yet. Take a snapshot to create one.'))
    parts.hidden = v.kind !== 'volume'
    const was = since.value
    fill(since, h('option', { value: '' }, 'all data'), ...list.map(x => h('option', { value: x.name || x.number }, 'changed since ', x.name || x.number)))
    since.value = [...since.options].some(o => o.value === was) ? was : ''
  }
  await draw()
  document.querySelector(`#side [data-path="${v.kind === 'volume' ? 'volumes' : v.kind}"]`)?.classList.add('on')
  if (v.kind === 'volume') look()
}
