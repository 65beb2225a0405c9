import assert from 'node:assert/strict'
import test from 'node:test'
import { faultCode } from '#base/lib/fault.ts'
import { isKafkaAddress, parseKafkaAddress, topicOf } from './address.ts'

test('parseKafkaAddress extracts the brokers, the cluster and the optional generation', () => {
  assert.deepEqual(parseKafkaAddress('kafka://k1:9092,[::1]:9093/mainnet'), {
    brokers: ['k1:9092', '[::1]:9093'],
    cluster: 'mainnet',
    generation: 1,
  })
  const third = parseKafkaAddress('kafka://k1:9092/main_net-2?generation=3')
  assert.equal(topicOf(third, 137n), 'drover.main_net-2.137.3')
  assert.equal(isKafkaAddress('unix:/tmp/feed.sock'), false)
})

test('parseKafkaAddress rejects a malformed address and shows the expected form', () => {
  for (const address of [
    'kafka://',
    'kafka://k1:9092',
    'kafka://k1/mainnet',
    'kafka://k1:0/mainnet',
    'kafka://k1:65536/mainnet',
    'kafka://k1:9092,/mainnet',
    'kafka://user:word@k1:9092/mainnet',
    'kafka://k1:9092/main net',
    'kafka://k1:9092/mainnet?generation=0',
    'kafka://k1:9092/mainnet/more',
  ])
    assert.throws(
      () => parseKafkaAddress(address),
      (error) => faultCode(error) === 'options/feed' && (error as Error).message.includes('kafka'),
      address,
    )
  assert.throws(
    () => topicOf({ brokers: [], cluster: 'x'.repeat(240), generation: 1 }, 1),
    (error) => faultCode(error) === 'options/feed',
  )
})
