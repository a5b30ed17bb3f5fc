'use strict'

// The orders of `--secured`: see the README.

const { readFileSync } = require('node:fs')
const { createInterface } = require('node:readline')
const { Kafka, logLevel } = require('kafkajs')
const { DEADLINE_MS } = require('./client')

function kafkaOf(order, authority) {
  const own = order.certificate && readFileSync(order.certificate)
  return new Kafka({
    brokers: [order.bootstrap],
    logLevel: logLevel.NOTHING,
    connectionTimeout: DEADLINE_MS,
    ssl: { ca: readFileSync(authority), cert: own, key: own },
    sasl: order.mechanism && {
      mechanism: order.mechanism,
      username: order.user,
      password: order.password,
      oauthBearerProvider: async () => ({ value: order.jwt }),
    },
  })
}

async function produce(kafka, { topic, value }) {
  const producer = kafka.producer()
  try {
    await producer.connect()
    await producer.send({ topic, messages: [{ value }] })
    return ''
  } finally {
    await producer.disconnect()
  }
}

async function consume(kafka, { topic, group }) {
  const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 100 })
  try {
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    return await new Promise((resolve, reject) => {
      let value
      consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
      consumer.on(consumer.events.COMMIT_OFFSETS, () => resolve(value))
      consumer.run({ eachMessage: async ({ message }) => (value = message.value) }).catch(reject)
    })
  } finally {
    await consumer.disconnect()
  }
}

async function obey(authority) {
  for await (const line of createInterface({ input: process.stdin })) {
    const order = Object.fromEntries(new URLSearchParams(line))
    try {
      console.log(`done ${await { produce, consume }[order.action](kafkaOf(order, authority), order)}`)
    } catch (error) {
      console.log(`error ${error.name} ${error.type ?? ''} ${error.message}`.replace(/\s+/g, ' '))
    }
  }
}

module.exports = { obey }
