'use strict'

// Runs the checks described in tests/clients/README.md with kafkajs.

const { parseArgs } = require('node:util')
const { setTimeout: sleep } = require('node:timers/promises')
const dataset = require('./dataset')
const { Client, RecordTooLarge, TIMEOUT_MS } = require('./client')
const { firstRecord } = require('./first_record')
const { runLoads } = require('./load')
const { runCommands } = require('./secured')
const { Groups } = require('./groups')

const RETAIN_FOREVER = { 'retention.ms': '-1' }

function expect(what, got, expected) {
  if (got !== expected) throw new Error(`${what}: got ${got}, expected ${expected}`)
}

async function until(what, condition) {
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; await sleep(50)) {
    if (await condition()) return
  }
  throw new Error(`timed out after ${TIMEOUT_MS} ms waiting for: ${what}`)
}

function compare(got, expected, start) {
  expect('number of records', got.length, expected.length)
  for (const [at, { offset, record }] of got.entries()) {
    expect('offset', offset, start + at)
    const found = dataset.difference(record, expected[at])
    if (found) throw new Error(`offset ${offset}: ${found}`)
  }
}

class Suite {
  constructor(client, prefix) {
    this.client = client
    this.prefix = prefix
    this.passed = 0
    this.failed = 0
  }

  topic(part) {
    return `${this.prefix}-${part}`
  }

  async check(name, body) {
    try {
      await body()
    } catch (error) {
      this.failed++
      console.log(`FAIL ${name}: ${error.name}: ${error.message}`)
      console.error(error.stack)
      return false
    }
    this.passed++
    console.log(`ok   ${name}`)
    return true
  }

  async run() {
    await this.check('create topics', () => this.create())
    for (const codec of dataset.CODECS) {
      if (!(await this.check(`produce ${codec}`, () => this.produce(codec)))) {
        const skipped = () => Promise.reject(new Error('not run because the produce check failed'))
        await this.check(`consume ${codec}`, skipped)
        await this.check(`list offsets ${codec}`, skipped)
        continue
      }
      await this.check(`consume ${codec}`, () => this.consume(codec))
      await this.check(`list offsets ${codec}`, () => this.offsets(codec))
    }
    for (const codec of dataset.CODECS) {
      await this.check(`large batches ${codec}`, () => this.text(codec))
    }
    await this.check('seek into a batch', () => this.seek())
    await this.check('bulk produce and consume', () => this.bulk())
    await this.check('acks 1', () => this.acks(1))
    await this.check('acks 0', () => this.acks(0))
    await this.check('fetch waits for a record', () => this.tail())
    await this.check('topic auto-creation', () => this.autoCreate())
    await this.check('oversized record is rejected', () => this.tooLarge())
    await this.check('record just under the size limit', () => this.justUnderLimit())
    await this.check('delete topic', () => this.delete())
    await new Groups(this, { expect, until }).run()
    console.log(`${this.passed} passed, ${this.failed} failed`)
    return this.failed === 0 && this.passed > 0
  }

  async create() {
    const limits = { ...RETAIN_FOREVER, 'max.message.bytes': String(dataset.TOPIC_LIMIT) }
    for (const codec of dataset.CODECS) {
      await this.client.createTopic(this.topic(codec), dataset.PARTITIONS, limits)
      await this.untilListed(this.topic(codec), dataset.PARTITIONS)
    }
    const text = dataset.CODECS.map(codec => `text-${codec}`)
    for (const part of ['bulk', 'acks-0', 'acks-1', 'tail', 'limit', ...text]) {
      await this.client.createTopic(this.topic(part), 1, RETAIN_FOREVER)
      await this.untilListed(this.topic(part), 1)
    }
  }

  untilListed(topic, count) {
    return until(`${topic} with ${count} partitions`, async () => {
      return (await this.client.topics()).get(topic) === count
    })
  }

  async produce(codec) {
    const byPartition = Array.from({ length: dataset.PARTITIONS }, (_, p) =>
      dataset.recordsOf(codec, p)
    )
    const records = byPartition[0].flatMap((_, i) => byPartition.map(one => one[i]))
    const results = await this.client.produce(this.topic(codec), records, codec, -1, 30)
    const next = byPartition.map(() => 0)
    for (const { partition, baseOffset, count } of results) {
      expect(`first offset in partition ${partition}`, baseOffset, next[partition])
      next[partition] += count
    }
    expect('records acknowledged', next.join(), byPartition.map(one => one.length).join())
  }

  async consume(codec) {
    for (let p = 0; p < dataset.PARTITIONS; p++) {
      const expected = dataset.recordsOf(codec, p)
      compare(await this.client.read(this.topic(codec), p, 0, expected.length), expected, 0)
    }
  }

  async offsets(codec) {
    for (let p = 0; p < dataset.PARTITIONS; p++) {
      const records = dataset.recordsOf(codec, p)
      const { beginning, end } = await this.client.offsets(this.topic(codec), p)
      expect('start offset', beginning, 0)
      expect('end offset', end, records.length)
      const timestamps = records.map(r => r.timestamp)
      const newest = Math.max(...timestamps)
      for (const timestamp of [0, dataset.BASE_MS + 7001, ...timestamps, newest + 1]) {
        const expected = dataset.firstAtOrAfter(records, timestamp) ?? end
        expect(`offset at ${timestamp}`, await this.client.offsetForTime(this.topic(codec), p, timestamp), expected)
      }
    }
  }

  /** Checks JSON text in batches close to the default size limit. kafkajs sends each chunk as one batch. */
  async text(codec) {
    const topic = this.topic(`text-${codec}`)
    const records = dataset.textRecords()
    await this.client.produce(topic, records, codec, -1, dataset.TEXT_RECORDS / 2)
    compare(await this.client.read(topic, 0, 0, records.length), records, 0)
  }

  async seek() {
    const records = dataset.recordsOf('zstd', 1)
    for (const start of [7, 19, 20, 21, 22, records.length - 1]) {
      const got = await this.client.read(this.topic('zstd'), 1, start, 1)
      compare(got, records.slice(start, start + 1), start)
    }
  }

  async bulk() {
    const records = dataset.bulkRecords(dataset.BULK_RECORDS)
    await this.client.produce(this.topic('bulk'), records)
    compare(await this.client.read(this.topic('bulk'), 0, 0, records.length), records, 0)
    expect('end offset', (await this.client.offsets(this.topic('bulk'), 0)).end, records.length)
  }

  async acks(acks) {
    const topic = this.topic(`acks-${acks}`)
    const records = dataset.bulkRecords(100)
    await this.client.produce(topic, records, 'none', acks)
    await until('all records in the log', async () => {
      return (await this.client.offsets(topic, 0)).end === records.length
    })
    compare(await this.client.read(topic, 0, 0, records.length), records, 0)
  }

  /** Checks that a consumer waiting at the end of the log receives the next record. */
  async tail() {
    const topic = this.topic('tail')
    const records = dataset.bulkRecords(2)
    await this.client.produce(topic, records.slice(0, 1))
    let seen
    const first = new Promise(resolve => (seen = resolve))
    const reading = this.client.read(topic, 0, 0, 2, seen)
    await Promise.race([first, reading])
    await this.client.produce(topic, records.slice(1))
    compare(await reading, records, 0)
  }

  async autoCreate() {
    const topic = this.topic('auto')
    expect('topic exists before the first produce', (await this.client.topics()).has(topic), false)
    const records = dataset.bulkRecords(5)
    await this.client.produce(topic, records)
    compare(await this.client.read(topic, 0, 0, 5), records, 0)
    expect('partitions after auto-creation', (await this.client.topics()).get(topic), 1)
  }

  single(seed, length) {
    const value = dataset.randomBytes(seed, length)
    return [{ partition: 0, key: null, value, headers: [], timestamp: dataset.BASE_MS }]
  }

  async tooLarge() {
    try {
      await this.client.produce(this.topic('limit'), this.single(99, dataset.DEFAULT_LIMIT + 1))
    } catch (error) {
      if (error instanceof RecordTooLarge) return
      throw error
    }
    throw new Error('the oversized record was accepted')
  }

  async justUnderLimit() {
    const records = this.single(98, dataset.DEFAULT_LIMIT - 200)
    await this.client.produce(this.topic('limit'), records)
    compare(await this.client.read(this.topic('limit'), 0, 0, 1), records, 0)
    expect('end offset', (await this.client.offsets(this.topic('limit'), 0)).end, 1)
  }

  async delete() {
    const topic = this.topic('bulk')
    await this.client.deleteTopic(topic)
    await until('topic no longer listed', async () => !(await this.client.topics()).has(topic))
    await this.client.createTopic(topic, 1, RETAIN_FOREVER)
    await this.untilListed(topic, 1)
    expect('end offset of the recreated topic', (await this.client.offsets(topic, 0)).end, 0)
  }
}

async function main() {
  const { values } = parseArgs({
    options: {
      bootstrap: { type: 'string' },
      prefix: { type: 'string' },
      'first-record': { type: 'string' },
      load: { type: 'string' },
      secured: { type: 'string' },
    },
  })
  if (values.load) {
    await runLoads(Number(values.load))
    return true
  }
  if (values.secured) {
    await runCommands(values.secured)
    return true
  }
  if (!values.bootstrap) throw new Error('missing required option --bootstrap HOST:PORT')
  if (values['first-record']) {
    await firstRecord(values.bootstrap, values['first-record'])
    return true
  }
  const client = new Client(values.bootstrap)
  await client.open()
  const success = await new Suite(client, values.prefix ?? `kafkajs-${Date.now()}`).run()
  await client.close()
  return success
}

main().then(
  success => process.exit(success ? 0 : 1),
  error => {
    console.error(error)
    process.exit(2)
  }
)
