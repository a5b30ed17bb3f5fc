'use strict'

// Deterministic test records. The rules are specified under "Test data" in tests/clients/README.md.

const CODECS = ['none', 'gzip', 'snappy', 'lz4', 'zstd']
const PARTITIONS = 3
const RECORDS = 40
const MIB = 1 << 20
const TOPIC_LIMIT = 4 * MIB
const DEFAULT_LIMIT = 1048588
const BASE_MS = 1700000000000
const BULK_RECORDS = 10000
/** Number of JSON text records. They total 1.7 MB. */
const TEXT_RECORDS = 8000

/** Returns `length` bytes of xorshift32 output, 4 little-endian bytes per step. */
function randomBytes(seed, length) {
  let state = Math.imul(seed, 2654435761)
  const out = Buffer.alloc(Math.ceil(length / 4) * 4)
  for (let at = 0; at < length; at += 4) {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    out.writeInt32LE(state, at)
  }
  return out.subarray(0, length)
}

/** Returns `length` compressible bytes: a random 16-byte block, repeated. */
function repeatedBytes(seed, length) {
  return Buffer.alloc(length, randomBytes(seed, 16))
}

function keyOf(seed, i) {
  if (i % 5 === 0) return null
  return i % 5 === 1 ? Buffer.alloc(0) : randomBytes(seed * 4, 1 + i)
}

function valueOf(seed, i) {
  if (i % 7 === 3) return null
  if (i % 7 === 5) return Buffer.alloc(0)
  const length = i === 20 || i === 21 ? MIB : ((i * i * 7) % 3000) + 1
  return i % 2 === 1 ? repeatedBytes(seed * 4 + 1, length) : randomBytes(seed * 4 + 1, length)
}

/** Returns the headers of record `i` as [name, value] pairs. */
function headersOf(seed, i) {
  if (i % 3 === 0) return []
  const data = randomBytes(seed * 4 + 2, 4 + i)
  if (i % 3 === 1) return [['h', data]]
  // kafkajs does not support null header values.
  return [['é', Buffer.from('1')], ['é', data], ['empty', Buffer.alloc(0)]]
}

/** Returns out-of-order timestamps, so that a lookup by time must inspect records and not only batch headers. */
function timestampOf(partition, i) {
  return BASE_MS + ((i * 37) % RECORDS) * 1000 + partition
}

/** Returns the records of one partition in offset order. */
function recordsOf(codec, partition) {
  const first = CODECS.indexOf(codec) * 100000 + partition * 1000 + 1
  return Array.from({ length: RECORDS }, (_, i) => ({
    partition,
    key: keyOf(first + i, i),
    value: valueOf(first + i, i),
    headers: headersOf(first + i, i),
    timestamp: timestampOf(partition, i),
  }))
}

/** Returns `count` small records for one partition. */
function bulkRecords(count) {
  return Array.from({ length: count }, (_, i) => ({
    partition: 0,
    key: Buffer.from(String(i)),
    value: randomBytes(7000000 + i, 100),
    headers: [],
    timestamp: BASE_MS + i,
  }))
}

/** Returns line `i` of a synthetic web shop log, as JSON. */
function textOf(i) {
  const r = randomBytes(8000000 + i, 16)
  const level = ['debug', 'info', 'warn', 'error'][r[0] % 4]
  const action = ['view', 'search', 'order', 'return'][r[1] % 4]
  const category = ['shoes', 'books', 'garden', 'toys'][r[2] % 4]
  const path = `/${category}/${r.readUInt16LE(5)}`
  const session = r.subarray(8).toString('hex')
  const agent = 'Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0'
  const line = { time: BASE_MS + i, level, user: r.readUInt16LE(3), action, path, ms: r[7], session, agent }
  return Buffer.from(JSON.stringify(line))
}

/** Returns the JSON text records, all for partition 0. */
function textRecords() {
  return Array.from({ length: TEXT_RECORDS }, (_, i) => ({
    partition: 0,
    key: null,
    value: textOf(i),
    headers: [],
    timestamp: BASE_MS + i,
  }))
}

/** Returns the expected ListOffsets result: the first offset with a timestamp >= `timestamp`, or null. */
function firstAtOrAfter(records, timestamp) {
  const offset = records.findIndex(record => record.timestamp >= timestamp)
  return offset < 0 ? null : offset
}

function same(a, b) {
  return a === null || b === null ? a === b : a.equals(b)
}

function shorten(bytes) {
  return bytes === null ? 'null' : `${bytes.length} bytes ${bytes.subarray(0, 8).toString('hex')}`
}

/** Describes the first difference between two records, or returns null if they are identical. */
function difference(got, expected) {
  for (const part of ['partition', 'timestamp']) {
    if (got[part] !== expected[part]) return `${part} ${got[part]}, expected ${expected[part]}`
  }
  for (const part of ['key', 'value']) {
    if (!same(got[part], expected[part])) {
      return `${part} ${shorten(got[part])}, expected ${shorten(expected[part])}`
    }
  }
  if (got.headers.length !== expected.headers.length) {
    return `${got.headers.length} headers, expected ${expected.headers.length}`
  }
  for (const [at, [name, value]] of expected.headers.entries()) {
    const [gotName, gotValue] = got.headers[at]
    if (gotName !== name || !same(gotValue, value)) {
      return `header ${gotName}=${shorten(gotValue)}, expected ${name}=${shorten(value)}`
    }
  }
  return null
}

module.exports = {
  CODECS, PARTITIONS, RECORDS, TOPIC_LIMIT, DEFAULT_LIMIT, BASE_MS, BULK_RECORDS, TEXT_RECORDS,
  randomBytes, recordsOf, bulkRecords, textRecords, firstAtOrAfter, difference,
}
