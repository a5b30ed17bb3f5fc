'use strict'

// The `--load` mode: produces as fast as possible with default settings.

const { randomBytes } = require('node:crypto')
const { createInterface } = require('node:readline')
const { Kafka, logLevel } = require('kafkajs')

// KafkaJS does not batch records, so the application must.
const RECORDS_PER_SEND = 500
const CONCURRENT_SENDS = 5

async function produceFor(producer, topic, value, durationMs) {
  const messages = Array.from({ length: RECORDS_PER_SEND }, () => ({ value }))
  const start = performance.now()
  let acked = 0
  const sendInLoop = async () => {
    while (performance.now() - start < durationMs) {
      await producer.send({ topic, messages })
      acked += messages.length
    }
  }
  await Promise.all(Array.from({ length: CONCURRENT_SENDS }, sendInLoop))
  // A failed send throws, so every record that was sent is acknowledged.
  return `sent=${acked} acked=${acked} elapsed_us=${Math.round((performance.now() - start) * 1000)}`
}

async function runLoads(durationMs) {
  const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]()
  for (let line = await lines.next(); !line.done; line = await lines.next()) {
    const [bootstrap, topic, size] = line.value.split(' ')
    const value = randomBytes(Number(size))
    const producer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING }).producer()
    await producer.connect()
    await producer.send({ topic, messages: [{ value }] })
    console.log('ready')
    await lines.next()
    console.log(await produceFor(producer, topic, value, durationMs))
    await producer.disconnect()
  }
}

module.exports = { runLoads }
