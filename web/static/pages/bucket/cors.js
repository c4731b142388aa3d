// A bucket's CORS rules, which let pages of other sites use it.
import { UserError } from '../../lib/api.js'
import { h } from '../../lib/dom.js'
import { element, setTexts, texts } from './xml.js'

/** @typedef {import('./xml.js').XMLElement} XMLElement */

/**
 * @param {XMLElement} rule
 * @param {string} name the element that holds each item
 * @param {Omit<import('../../lib/dialog.js').Field, 'name'>} field
 * @returns {import('./rulelist.js').RuleField}
 */
function listField(rule, name, field) {
  const items = (/** @type {string} */ value) => (name === 'AllowedMethod' ? value.toUpperCase() : value).split(/[\s,]+/).filter(Boolean)
  return { ...field, name, value: texts(rule, name).join(', '), write: value => setTexts(rule, name, items(value)) }
}

/** @type {import('./rulelist.js').RuleKind} */
export const corsRules = {
  title: 'CORS',
  noun: 'CORS rule',
  root: 'CORSConfiguration',
  empty: 'Without rules, pages of other sites can use only presigned URLs and forms.',
  note: 'Once there is a rule, presigned URLs also work only from the origins that a rule allows. Separate items with commas.',
  blank: () => element('CORSRule', [element('AllowedMethod', 'GET'), element('AllowedMethod', 'HEAD')]),
  describe(rule) {
    const list = (/** @type {string} */ name) => texts(rule, name).join(', ')
    return [
      h('b', {}, texts(rule, 'AllowedOrigin').includes('*') ? 'Pages of any origin' : `Pages of ${list('AllowedOrigin')}`),
      h('div', {}, `May send ${list('AllowedMethod')}`, list('AllowedHeader') && ` with the headers ${list('AllowedHeader')}`,
        list('ExposeHeader') && `, and read the headers ${list('ExposeHeader')}`, '.',
        list('MaxAgeSeconds') && ` Browsers remember that for ${list('MaxAgeSeconds')} s.`),
    ]
  },
  fields: rule => [
    listField(rule, 'AllowedOrigin', { label: 'Origins', help: 'Such as https://example.com, or * for all.' }),
    listField(rule, 'AllowedMethod', { label: 'Methods', help: 'Some of GET, HEAD, PUT, POST and DELETE.' }),
    listField(rule, 'AllowedHeader', { label: 'Headers that pages may send', optional: true, placeholder: 'none' }),
    listField(rule, 'ExposeHeader', { label: 'Headers that pages may read', optional: true, placeholder: 'such as ETag' }),
    listField(rule, 'MaxAgeSeconds', { label: 'Seconds that browsers remember the answer', optional: true, placeholder: 'their default' }),
  ],
  check(rule) {
    if (texts(rule, 'AllowedOrigin').length === 0 || texts(rule, 'AllowedMethod').length === 0) throw new UserError('Enter an origin and a method.')
    if (!/^\d{0,9}$/.test(texts(rule, 'MaxAgeSeconds').join(','))) throw new UserError('Enter one number of seconds.')
  },
}
