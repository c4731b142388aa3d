// Which file systems are S3 buckets.

/** The property that makes a file system a bucket while it is "true". */
export const bucketProperty = 'atoll.bucket'

/**
 * Reports whether S3 serves a medium. A bucket that was moved or cloned keeps its property, even
 * under a name that S3 cannot address.
 * @param {import('./types.js').Medium} medium
 * @returns {boolean}
 */
export function isBucket({ name, properties }) {
  return properties?.[bucketProperty] === 'true' && !name.includes('/') && !name.includes('--at--')
}

/**
 * @param {string} name
 * @returns {boolean} whether "atoll s3 bucket enable" accepts it
 */
export function isBucketName(name) {
  const labels = name.split('.')
  const address = labels.length === 4 && labels.every(label => /^(0|[1-9]\d*)$/.test(label) && Number(label) < 256)
  return name.length >= 3 && name.length <= 63 && !address && !`${name}--`.includes('--at--') &&
    labels.every(label => /^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/.test(label))
}
