// What all pages use: elements, calls, words for numbers, drawings.

// h makes an element. Properties beginning with "on" are listeners, "class" and other
// names are attributes; children are elements, texts, arrays or nothing.
export function h(tag, props, ...children) {
  const el = document.createElementNS(tag === 'svg' || tag === 'path' ? 'http://www.w3.org/2000/svg' : 'http://www.w3.org/1999/xhtml', tag)
  for (const [k, v] of Object.entries(props ?? {})) {
    if (v === undefined || v === null || v === false) continue
    if (k.startsWith('on')) el.addEventListener(k.slice(2), v)
    else if (k === 'style') Object.assign(el.style, v)
    else if (k === 'value') el.value = v
    else el.setAttribute(k, v === true ? '' : v)
  }
  return add(el, ...children)
}

// add and fill take children as h does: fill puts them in the place of what was there.
export function add(el, ...children) {
  el.append(...children.flat(Infinity).filter(c => c !== undefined && c !== null && c !== false))
  return el
}
export const fill = (el, ...children) => { el.replaceChildren(); return add(el, ...children) }

// session is who is logged in, kept for all tabs of this address.
export const session = {
  get: () => JSON.parse(localStorage.getItem('atoll') ?? 'null'),
  set: v => v ? localStorage.setItem('atoll', JSON.stringify(v)) : localStorage.removeItem('atoll'),
}

export class Problem extends Error {
  constructor(message, code, hint) { super(message); this.code = code; this.hint = hint }
}

async function problem(resp) {
  let b = {}
  try { b = await resp.json() } catch { /* not ours */ }
  if (resp.status === 401) window.dispatchEvent(new Event('atoll-login'))
  const detail = b.details?.[0]?.debug ?? b.error ?? {}
  return new Problem(b.error?.message ?? b.message ?? resp.statusText, detail.code ?? b.code, detail.hint)
}

const headers = more => ({ Authorization: 'Bearer ' + (session.get()?.token ?? ''), ...more })

// request is plain HTTP: files, log in and out.
export async function request(method, path, body, more, signal) {
  const resp = await fetch(path, { method, body, headers: headers(more), signal })
  if (!resp.ok) throw await problem(resp)
  return resp
}

// call makes a call of the control API, such as call('VolumeService/GetVolume', {name}).
export async function call(method, message = {}, signal) {
  const resp = await request('POST', '/atoll.v1.' + method, JSON.stringify(message), { 'Content-Type': 'application/json' }, signal)
  return resp.json()
}

// stream makes a call with many answers (Connect's enveloped JSON) and hands each on.
export async function stream(method, message, each, signal) {
  const text = new TextEncoder().encode(JSON.stringify(message))
  const body = new Uint8Array(5 + text.length)
  new DataView(body.buffer).setUint32(1, text.length)
  body.set(text, 5)
  const resp = await request('POST', '/atoll.v1.' + method, body, { 'Content-Type': 'application/connect+json' }, signal)
  const reader = resp.body.getReader()
  let buf = new Uint8Array(0)
  for (;;) {
    const { value, done } = await reader.read()
    if (done) return
    const all = new Uint8Array(buf.length + value.length)
    all.set(buf); all.set(value, buf.length); buf = all
    while (buf.length >= 5) {
      const size = new DataView(buf.buffer, buf.byteOffset).getUint32(1)
      if (buf.length < 5 + size) break
      const m = JSON.parse(new TextDecoder().decode(buf.subarray(5, 5 + size)) || '{}')
      const last = buf[0] & 2
      buf = buf.subarray(5 + size)
      if (last && m.error) {
        const d = m.error.details?.[0]?.debug ?? {}
        throw new Problem(m.error.message, d.code ?? m.error.code, d.hint)
      }
      if (!last) each(m)
    }
  }
}

// lines reads JSON lines {"v": …}, the last of which says that these were all.
export async function lines(path, signal) {
  const text = await (await request('GET', path, undefined, {}, signal)).text()
  const all = text.trim().split('\n').map(l => JSON.parse(l))
  if (!all.pop()?.done) throw new Problem('the response was truncated; retry')
  return all.map(l => l.v)
}

export function bytes(n) {
  n = Number(n ?? 0)
  let i = 0
  for (; Math.abs(n) >= 1024 && i < 6; i++) n /= 1024
  return (i && n < 99.95 ? Number(n.toPrecision(3)) : Math.round(n)) + ' ' + ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'][i]
}

export function count(n) {
  n = Number(n ?? 0)
  return n < 10 && n % 1 ? n.toFixed(1) : n < 1e4 ? String(Math.round(n)) : n < 1e6 ? (n / 1e3).toPrecision(3) + 'k' : (n / 1e6).toPrecision(3) + 'M'
}

// parseSize reads 10G as people write it; G is GiB, as in the command line.
export function parseSize(text) {
  const m = /^\s*([\d.]+)\s*([KMGTP])(i?B)?\s*$/i.exec(text)
  if (!m) throw new Problem(`size "${text}": want a number with a unit, such as 10G`)
  return Math.round(Number(m[1]) * 1024 ** ('KMGTP'.indexOf(m[2].toUpperCase()) + 1) / 4096) * 4096
}

export function ago(time) {
  if (!time) return ''
  const s = Math.max(0, (Date.now() - new Date(time)) / 1000)
  return s < 60 ? 'just now' : s < 3600 ? Math.floor(s / 60) + ' min ago' : s < 86400 ? Math.floor(s / 3600) + ' h ago' : Math.floor(s / 86400) + ' d ago'
}
export const when = time => h('time', { datetime: time, title: new Date(time).toLocaleString() }, ago(time))
export const seconds = d => parseFloat(d ?? '0')
export const ms = d => (seconds(d) * 1000).toPrecision(3) + ' ms'

// share draws a bar of parts [[fraction, class], …].
export const share = (...parts) => h('div', { class: 'bar' }, parts.map(([f, c]) => h('i', { class: c, style: { width: 100 * Math.min(1, Math.max(0, f)) + '%' } })))

// chart draws one or two series of numbers, oldest first, under a common scale.
export function chart(...series) {
  const top = Math.max(1, ...series.flat()) * 1.08
  const line = (points, c) => {
    const at = points.map((v, i) => `${(i * 300 / Math.max(1, points.length - 1)).toFixed(1)} ${(100 - 98 * v / top).toFixed(1)}`)
    return h('path', { class: c, d: at.length ? 'M' + at.join('L') : '' })
  }
  return h('svg', { class: 'chart', viewBox: '0 0 300 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, series.map((s, i) => line(s, 'ab'[i])))
}

// toast tells what was done, and how the command line does it.
export function toast(text, cli, bad) {
  const el = h('div', { class: 'toast' + (bad ? ' bad' : ''), role: 'status' }, text, cli && [h('br'), h('code', {}, cli)])
  document.querySelector('#toasts').append(el)
  setTimeout(() => el.remove(), bad ? 9000 : 5000)
}
export const told = err => { if (err.name !== 'AbortError') toast(err.message + (err.hint ? ' — ' + err.hint : ''), null, true) }

// quote writes a word for the shell.
export const quote = s => /^[\w@%+=:,./-]+$/.test(s) ? s : "'" + s.replaceAll("'", "'\\''") + "'"

// command shows a line to copy.
export function command(text) {
  const copy = h('button', { onclick: () => navigator.clipboard.writeText(text).then(() => { copy.textContent = 'Copied'; setTimeout(() => { copy.textContent = 'Copy' }, 1500) }).catch(told) }, 'Copy')
  return h('div', { class: 'cmd' }, h('code', {}, text), copy)
}

// ask opens a dialog. Fields are {name, label, value, type, options, note, optional}; run does the
// work and may throw, which keeps the dialog open with the reason.
export function ask({ title, note, fields = [], button = 'OK', danger, run }) {
  const error = h('p', { class: 'error', role: 'alert' })
  const go = h('button', { class: danger ? 'danger' : 'main' }, button)
  const input = f => f.options
    ? h('select', { name: f.name }, f.options.map(([v, t]) => h('option', { value: v, selected: v === f.value }, t)))
    : h('input', { name: f.name, type: f.type ?? 'text', value: f.value ?? '', required: !f.optional, autocomplete: f.type === 'password' ? 'new-password' : 'off', placeholder: f.hint })
  const form = h('form', {
    onsubmit: async e => {
      e.preventDefault()
      go.disabled = true
      error.textContent = ''
      try {
        await run(Object.fromEntries(new FormData(form)))
        box.close()
      } catch (err) {
        error.textContent = err.message + (err.hint ? ' — ' + err.hint : '')
      }
      go.disabled = false
    },
  }, h('h2', {}, title), note && h('p', { class: 'note' }, note), fields.map(f => h('label', {}, f.label, input(f))), error,
  h('div', { class: 'row' }, h('button', { type: 'button', onclick: () => box.close() }, 'Cancel'), go))
  const box = h('dialog', { onclose: () => box.remove() }, form)
  document.body.append(box)
  box.showModal()
  return box
}

// every runs fn now and again until the page is left, never twice at once, and not while
// nobody looks.
export function every(seconds, signal, fn) {
  const turn = async () => {
    if (signal.aborted) return
    if (!document.hidden) {
      try { await fn() } catch (err) { if (!signal.aborted) told(err) }
    }
    setTimeout(turn, seconds * 1000)
  }
  return turn()
}
