// What differs between volumes, file systems and databases.

/**
 * @typedef {object} KindInfo
 * @property {string} path the path of the page that lists them
 * @property {string} title
 * @property {string} noun
 * @property {string} about
 * @property {string[]} example the operands of a command that creates one
 */

/** @type {Record<import('../../lib/types.js').Kind, KindInfo>} */
export const kinds = {
  volume: {
    path: 'volumes', title: 'Volumes', noun: 'volume',
    about: 'A volume is a disk for a virtual machine or a host. It takes space only for what is written.',
    example: ['disk1', '10G'],
  },
  fs: {
    path: 'fs', title: 'File systems', noun: 'file system',
    about: 'A file system holds files, which you can mount, browse here, or reach over HTTP.',
    example: ['photos'],
  },
  db: {
    path: 'db', title: 'Databases', noun: 'database',
    about: 'A database serves Redis clients, and stores every write on all replicas before it answers.',
    example: ['todo'],
  },
}
