// The files of a file system, now and as they were.
import { add, ago, ask, bytes, call, fill, h, lines, quote, request, toast, told } from './lib.js'

const segment = s => encodeURIComponent(s).replaceAll('%2F', '/')
const link = (name, path) => '#files/' + encodeURIComponent(name + ':' + path)

export async function files(el, signal, at) {
  const cut = at.indexOf(':')
  const [name, path] = [at.slice(0, cut), at.slice(cut + 1).replace(/\/+$/, '') + '/']
  const [base, version] = name.split('@')
  const address = p => '/fs/' + segment(name) + ':' + segment(p)
  const box = h('div', { class: 'card' })
  const steps = path.split('/').filter(Boolean)
  const crumbs = h('nav', { class: 'crumbs grow', 'aria-label': 'Path' }, h('a', { href: '#medium/' + encodeURIComponent(base) }, base), h('span', {}, ':'), h('a', { href: link(name, '/') }, '/'),
    steps.map((s, i) => [h('a', { href: link(name, '/' + steps.slice(0, i + 1).join('/')) }, s), i < steps.length - 1 && h('span', {}, '/')]))
  const r = await call('VersionService/ListVersions', { name: base }, signal)
  const past = (r.versions ?? []).filter(x => !x.deleting && !x.internal).reverse()
  const asOf = h('select', { 'aria-label': 'As of', onchange: () => { location.hash = link(asOf.value ? base + '@' + asOf.value : base, path) } },
    h('option', { value: '' }, 'current state'), past.map(x => h('option', { value: x.name || x.number, selected: version === String(x.name || x.number) }, `as of ${x.name || x.number}, ${ago(x.time)}`)))

  const put = async list => {
    for (const f of list) {
      toast(`${f.name}: sending ${bytes(f.size)}…`)
      try {
        await request('PUT', address(path + f.name), f)
        toast(`${f.name} is stored on all replicas.`, `atoll cp ${quote(f.name)} ${quote(name + ':' + path)}`)
      } catch (err) { told(err) }
    }
    await draw().catch(told)
  }
  const pick = h('input', { type: 'file', multiple: true, hidden: true, onchange: () => put([...pick.files]) })
  const folder = () => ask({ title: 'New directory', fields: [{ name: 'name', label: 'Name' }], run: async f => { await request('MKCOL', address(path + f.name)); toast('Directory created.', `atoll fs mkdir ${quote(name + ':' + path + f.name)}`); await draw() } })
  const remove = e => ask({ title: `Delete ${e.path}?`, note: 'Existing versions keep it.', danger: true, button: 'Delete', run: async () => { await request('DELETE', address(path + e.path)); toast(`${e.path} is deleted.`, `atoll fs rm -r ${quote(name + ':' + path + e.path)}`); await draw() } })

  const row = e => {
    const dir = e.type === 'dir'
    const to = dir ? link(name, path + e.path) : address(path + e.path)
    return h('tr', {}, h('td', { class: 'n' }, dir ? h('b', {}, h('a', { href: to }, e.path, '/')) : e.type === 'file' ? h('a', { href: to, target: '_blank', rel: 'noopener' }, e.path) : [e.path, h('span', { class: 'soft' }, ' ', e.type)]), h('td', { class: 'r' }, dir ? '' : bytes(e.size)), h('td', {}, ago(e.time)), h('td', { class: 'soft mono' }, e.mode),
      h('td', { class: 'acts' }, e.type === 'file' && h('a', { href: to + '?download' }, 'Download'), !version && h('button', { class: 'link danger', onclick: () => remove(e) }, 'Delete')))
  }
  const draw = async () => {
    const list = await lines(address(path) + '?list', signal)
    list.sort((a, b) => (b.type === 'dir') - (a.type === 'dir') || a.path.localeCompare(b.path, undefined, { numeric: true }))
    fill(box, list.length ? h('div', { class: 'scroll' }, h('table', {}, h('tbody', {}, list.slice(0, 5000).map(row)))) : h('p', { class: 'soft' }, version ? 'Nothing was here.' : 'Empty. Drop files here.'), list.length > 5000 && h('p', { class: 'soft' }, `and ${list.length - 5000} more`))
  }
  if (!version) {
    el.addEventListener('dragover', e => { e.preventDefault(); box.classList.add('drop') })
    el.addEventListener('dragleave', () => box.classList.remove('drop'))
    el.addEventListener('drop', e => { e.preventDefault(); box.classList.remove('drop'); put([...e.dataTransfer.files]) })
  }
  add(el, h('div', { class: 'head' }, crumbs, asOf, !version && [h('button', { onclick: folder }, 'New directory…'), h('button', { class: 'main', onclick: () => pick.click() }, 'Upload…')], pick), box)
  document.querySelector('#side [data-path=fs]')?.classList.add('on')
  return draw()
}
