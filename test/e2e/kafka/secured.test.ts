/**
 * A broker with TLS and authentication, used with an operator's options. Valid credentials get access, and
 * others get a clear error.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, suite, test } from 'node:test'
import { BrokerConnection } from '#cluster/feed/kafka/connection.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import { feedOpener, type FeedSettings } from '#service/runtime/feed.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { freePort } from '#test/support/free-port.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { type Authority, makeAuthority, STORE_PASSWORD } from './certificates.ts'
import { textsOf } from './read-records.ts'

const CHAIN = 1_337
const PASSWORD = 'open-sesame'
const SASL_SESSION_MS = scaled(5_000)
const MODULES = {
  plain: 'org.apache.kafka.common.security.plain.PlainLoginModule',
  scram: 'org.apache.kafka.common.security.scram.ScramLoginModule',
}

suite('a broker with TLS and SASL', needs('kafka'), () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-secured-'))
  let authority: Authority
  let end: () => Promise<void>
  const ports = { secured: 0, elsewhere: 0, open: '' }

  before(async () => {
    authority = makeAuthority(dir)
    ports.secured = await freePort()
    ports.elsewhere = await freePort()
    const scram = (hash: string): string[] => [
      '--add-scram',
      `SCRAM-SHA-${hash}=[name=drover,password=${PASSWORD}]`,
    ]
    const store = (listener: string, file: string): Record<string, string> => ({
      [`listener.name.${listener}.ssl.keystore.type`]: 'PKCS12',
      [`listener.name.${listener}.ssl.keystore.location`]: file,
      [`listener.name.${listener}.ssl.keystore.password`]: STORE_PASSWORD,
      [`listener.name.${listener}.plain.sasl.jaas.config`]: `${MODULES.plain} required user_drover="${PASSWORD}";`,
      [`listener.name.${listener}.scram-sha-256.sasl.jaas.config`]: `${MODULES.scram} required;`,
      [`listener.name.${listener}.scram-sha-512.sasl.jaas.config`]: `${MODULES.scram} required;`,
    })
    const { brokers, end: ended } = await makeBrokers(1, {
      listeners: [`SECURED://127.0.0.1:${ports.secured}`, `ELSEWHERE://127.0.0.1:${ports.elsewhere}`],
      settings: {
        'listener.security.protocol.map':
          'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURED:SASL_SSL,ELSEWHERE:SASL_SSL',
        'sasl.enabled.mechanisms': 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512',
        'connections.max.reauth.ms': String(SASL_SESSION_MS),
        ...store('secured', authority.storeFor('broker', 'ip:127.0.0.1,dns:localhost')),
        ...store('elsewhere', authority.storeFor('elsewhere', 'dns:elsewhere.example')),
      },
      format: [...scram('256'), ...scram('512')],
    })
    end = ended
    for (const broker of brokers) await broker.start()
    ports.open = brokers[0]?.address.split(':')[1] ?? ''
  })
  after(async () => {
    await end()
    rmSync(dir, { recursive: true, force: true })
  })

  const open = (given: Partial<FeedSettings>, cluster = 'herd', port: number | string = ports.secured) =>
    feedOpener(
      `kafka://127.0.0.1:${port}/${cluster}`,
      {
        ...NO_SECURITY,
        kafkaTls: true,
        kafkaPemPaths: [authority.file],
        kafkaSasl: 'plain',
        kafkaUser: 'drover',
        kafkaPassword: PASSWORD,
        acceptHistoryLoss: false,
        ...given,
      },
      { chainId: CHAIN, mayCreate: true },
    )()
  const rejection = async (...given: Parameters<typeof open>): Promise<readonly [string, string]> => {
    try {
      await (await open(...given)).close()
    } catch (error) {
      return [faultCode(error) ?? '', messageOf(error)]
    }
    throw new Error('the broker accepted it')
  }

  for (const kafkaSasl of ['plain', 'scram-sha-256', 'scram-sha-512'] as const)
    test(`${kafkaSasl} over TLS: the topic is created, written and read`, async () => {
      const log = await open({ kafkaSasl }, kafkaSasl)
      assert.deepEqual(await log.append([utf8('a'), utf8('b')]), [0, 1])
      const abort = new AbortController()
      const seen: number[] = []
      for await (const records of log.tail(0, abort.signal)) {
        seen.push(...records.map(({ position }) => position))
        if (seen.length === 2) break
      }
      assert.deepEqual(seen, [0, 1])
      assert.deepEqual(await textsOf(log), ['a', 'b'])
      await log.close()
    })

  test('a request that is sent while its connection reauthenticates succeeds', async (t) => {
    const connection = new BrokerConnection(
      `127.0.0.1:${ports.secured}`,
      {
        tlsAuthorities: readFileSync(authority.file, 'utf8'),
        sasl: { mechanism: 'SCRAM-SHA-256', username: 'drover', password: PASSWORD },
      },
      {
        roundTrip: { timeoutMs: () => SASL_SESSION_MS } as RoundTripView,
        resolver: async () => [],
        onThrottle() {},
      },
    )
    t.after(() => connection.close())
    for (const endMs = performance.now() + 2 * SASL_SESSION_MS; performance.now() < endMs;)
      assert.equal((await connection.request('Metadata', () => [[]])).brokers.length, 1)
  })

  test('each SASL mechanism rejects a wrong password', async () => {
    for (const kafkaSasl of ['plain', 'scram-sha-256', 'scram-sha-512'] as const) {
      const [code, message] = await rejection({ kafkaSasl, kafkaPassword: 'sesame' })
      assert.equal(code, 'feed/rejected', `${kafkaSasl}: ${message}`)
      assert.match(message, /check --kafka-sasl, --kafka-user and the password/)
    }
  })

  test('a broker with an untrusted certificate, or one for another host, is rejected', async () => {
    const unknown = await rejection({ kafkaPemPaths: undefined })
    assert.equal(unknown[0], 'feed/rejected', unknown[1])
    assert.match(unknown[1], /--kafka-ca/)
    const elsewhere = await rejection({}, 'herd', ports.elsewhere)
    assert.equal(elsewhere[0], 'feed/rejected', elsewhere[1])
    assert.match(elsewhere[1], /127\.0\.0\.1 is not in the cert/)
  })

  test('using TLS on a plaintext port, or no TLS on a TLS port, fails within the timeouts', async () => {
    const spoken = await rejection({}, 'herd', ports.open)
    assert.match(spoken[0], /^feed\/(lost|rejected)$/, spoken[1])
    const silent = await rejection({ kafkaTls: false, kafkaPemPaths: undefined })
    assert.match(silent[0], /^feed\/(lost|rejected)$/, silent[1])
  })

  test('feed commands accept the same TLS and SASL options', async () => {
    const log = await open({}, 'shown')
    await log.close()
    const { code, output } = await DroverProcess.run(
      ...['feed', 'inspect', '--feed', `kafka://127.0.0.1:${ports.secured}/shown`, '--chain', String(CHAIN)],
      ...['--kafka-tls', '--kafka-ca', authority.file, '--kafka-sasl', 'scram-sha-512'],
      ...['--kafka-user', 'drover', '--kafka-password', PASSWORD],
    )
    assert.equal(code, 0, output)
  })
})
