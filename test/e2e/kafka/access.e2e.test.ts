/**
 * A broker with an authorizer, client certificates and OAUTHBEARER. Each role works with exactly the operations that
 * docs/reference/kafka.md lists for it, and without any one of them gets an error that names it.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, suite, test } from 'node:test'
import * as kafka from '@platformatic/kafka'
import { utf8 } from '#base/lib/bytes.ts'
import { checkKafka } from '#cluster/feed/kafka/check.ts'
import { kafkaFindings } from '#cli/doctor/services.ts'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import { parseOptions } from '#service/options/parse.ts'
import { securityOf } from '#service/runtime/credentials/kafka.ts'
import { feedOpener, feedOptions } from '#service/runtime/feed.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { DEVNET_CHAIN_ID as CHAIN } from '#test/e2e/geth/devnet.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { createScenario } from '#test/e2e/geth/scenario.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { type KafkaBroker, makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { CLIENT_SECRET, startTokenEndpoint, unsignedToken } from '#test/support/token-endpoint.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const OPERATIONS: Readonly<Record<string, kafka.AclOperationValue>> = {
  Create: kafka.AclOperations.CREATE,
  Delete: kafka.AclOperations.DELETE,
  Describe: kafka.AclOperations.DESCRIBE,
  DescribeConfigs: kafka.AclOperations.DESCRIBE_CONFIGS,
  Read: kafka.AclOperations.READ,
  Write: kafka.AclOperations.WRITE,
}
/** The principal of the client certificate. */
const CERTIFIED = 'CN=Drover member,O=kafka'
const PAGE = readFileSync(join(import.meta.dirname, '../../../docs/reference/kafka.md'), 'utf8')
const ROLES = ['master', 'replica', 'snapshot retain', 'feed upgrade', 'doctor'] as const
type Role = (typeof ROLES)[number]

/** Returns the operations in the page's row for a role. */
function documented(role: Role): string[] {
  const row = PAGE.split('\n').find((line) => line.startsWith(`| \`${role}\``))
  return row?.split('|')[2]?.match(/\w+/g) ?? assert.fail(`no row for ${role}`)
}

suite('a broker with an authorizer', { ...needs('kafka', 'geth'), timeout: scaled(400_000) }, () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-access-'))
  const ends: (() => unknown)[] = [() => rmSync(dir, { recursive: true, force: true })]
  const listeners = { certificates: '', tokens: '' }
  let endpoint: Awaited<ReturnType<typeof startTokenEndpoint>>
  let broker: KafkaBroker

  const at = (name: string): string => join(dir, name)
  const write = (name: string, text: string): string => {
    writeFileSync(at(name), text)
    return at(name)
  }
  const tls = (...files: string[]) => ['--kafka-tls', '--kafka-ca', ['ca', ...files].map(at).join(',')]
  const as = (user: string, scope = 'kafka') => [
    ...tls(),
    ...['--kafka-sasl', `oauthbearer:${endpoint.url}?scope=${scope}&extension_logicalCluster=lkc-1`],
    ...['--kafka-user', user, '--kafka-password', CLIENT_SECRET],
  ]
  const settingsOf = (args: readonly string[]) => parseOptions(feedOptions, { args, environment: {} }).values
  const open = (listener: string, path: string, args: readonly string[], mayCreate = true) =>
    feedOpener(`kafka://${listener}/${path}`, settingsOf(args), { chainId: CHAIN, mayCreate })()
  const doctor = async (args: readonly string[], topic = `drover.herd.${CHAIN}.1`) => {
    const brokers = [listeners.tokens]
    const check = await checkKafka({ brokers, topic, ...securityOf(settingsOf(args)) })
    return kafkaFindings(check, { name: topic, listed: brokers })
  }

  /** Allows a user these operations on the topics of a cluster. */
  async function allow(user: string, operations: readonly string[], cluster: string): Promise<void> {
    const admin = new kafka.Admin({ clientId: 'test', bootstrapBrokers: [broker.address] })
    const acl = {
      resourceType: kafka.ResourceTypes.TOPIC,
      resourceName: `drover.${cluster}.`,
      resourcePatternType: kafka.ResourcePatternTypes.PREFIXED,
      principal: `User:${user}`,
      host: '*',
      permissionType: kafka.AclPermissionTypes.ALLOW,
    }
    const creations = operations.map((name) => ({ ...acl, operation: OPERATIONS[name] ?? assert.fail(name) }))
    await admin.createAcls({ creations })
    await waitFor('the broker to apply the ACLs', 10_000, async () => {
      const [found] = await admin.describeAcls({ filter: { ...acl, operation: kafka.AclOperations.ANY } })
      return found?.acls.length === creations.length || undefined
    })
    await admin.close()
  }

  before(async () => {
    endpoint = await startTokenEndpoint()
    ends.push(() => endpoint.close())
    const { ca, cert, key } = await createCertificates('kafka', ['127.0.0.1'])
    const stranger = await createCertificates('stranger', ['127.0.0.1'])
    for (const [name, text] of Object.entries({ ca, cert, key, stranger: stranger.cert + stranger.key }))
      write(name, text)

    listeners.certificates = `127.0.0.1:${await freePort()}`
    listeners.tokens = `127.0.0.1:${await freePort()}`
    const login = 'org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule'
    const made = await makeBrokers(1, {
      listeners: [`CERTIFICATES://${listeners.certificates}`, `TOKENS://${listeners.tokens}`],
      settings: {
        'listener.security.protocol.map':
          'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CERTIFICATES:SSL,TOKENS:SASL_SSL',
        'authorizer.class.name': 'org.apache.kafka.metadata.authorizer.StandardAuthorizer',
        'super.users': 'User:ANONYMOUS',
        'ssl.keystore.type': 'PEM',
        'ssl.keystore.location': write('keystore', `${key}\n${cert}`),
        'ssl.truststore.type': 'PEM',
        'ssl.truststore.location': at('ca'),
        'listener.name.certificates.ssl.client.auth': 'required',
        'sasl.enabled.mechanisms': 'OAUTHBEARER',
        // With any limit, a session also ends when its token expires.
        'connections.max.reauth.ms': '3600000',
        'listener.name.tokens.oauthbearer.sasl.jaas.config': `${login} required unsecuredLoginStringClaim_sub="broker" unsecuredValidatorRequiredScope="kafka";`,
      },
    })
    ends.push(made.end)
    broker = made.brokers[0] as KafkaBroker
    await broker.start()

    for (const role of ROLES) await allow(role, documented(role), 'herd')
    for (const user of [CERTIFIED, 'renewing']) await allow(user, documented('master'), 'own')
  })
  after(async () => {
    for (const end of ends.toReversed()) await end()
  })

  test('a client certificate gives the rights of its subject, and any other is refused', async () => {
    const log = await open(listeners.certificates, 'own', tls('cert', 'key'))
    assert.deepEqual(await log.append([utf8('a')]), [0])
    await log.close()

    await assert.rejects(
      open(listeners.certificates, 'herd', tls('cert', 'key')),
      /operation Read or Describe on/,
    )
    for (const args of [tls(), tls('stranger')])
      await assert.rejects(open(listeners.certificates, 'own', args), {
        code: 'feed/rejected',
        message: /require a client certificate/,
      })
  })

  test('a feed stays open while its tokens expire, and outwaits a slow endpoint', async (t) => {
    const lifetimeS = scaled(4)
    t.after(() => Object.assign(endpoint.behaviour, { lifetimeS: 600, delayMs: 0 }))
    endpoint.behaviour.delayMs = 5_000
    await (await open(listeners.tokens, 'own?generation=2', as('renewing'))).close()

    Object.assign(endpoint.behaviour, { lifetimeS, delayMs: 0 })
    const requested = endpoint.requests.length
    const log = await open(listeners.tokens, 'own?generation=2', as('renewing'))
    t.after(() => log.close())
    for (const endMs = performance.now() + 3 * lifetimeS * 1_000; performance.now() < endMs;) {
      const [position = -1] = await log.append([utf8('a')])
      assert.equal((await log.read(position, { maxBytes: 1 })).length, 1)
    }

    const renewals = endpoint.requests.length - requested
    assert.ok(renewals >= 3 && renewals <= 8, `${renewals} tokens`)
  })

  test('a rejected token is reported as such, also by doctor', async () => {
    const expired = ['--kafka-sasl', `oauthbearer:file://${write('expired', unsignedToken('master', -60))}`]
    for (const [args, message] of [
      [as('master', 'other'), /rejected the credentials.*insufficient_scope/],
      [[...tls(), ...expired], /rejected the credentials.*invalid_token/],
      [as('master').with(-1, 'wrong'), /cannot get a token.*invalid_client/],
    ] as const) {
      await assert.rejects(open(listeners.tokens, 'herd', args), { code: 'feed/rejected', message })
      const failed = (await doctor(args)).find(({ status }) => status === 'failed')
      assert.match(failed?.text ?? '', message)
    }
  })

  test('a cluster and its commands run with exactly the documented operations', async (t) => {
    const network = await Network.start({ clients: 1, scenario: createScenario('light'), blockTimeMs: 500 })
    t.after(() => network.stop())
    network.begin()
    const feed = `kafka://${listeners.tokens}/herd`
    const tokenFile = write('token', unsignedToken('replica', 3_600))
    const cluster = await startCluster({
      client: network.clients.map(({ node }) => node.webSocket),
      genesisFile: network.net.genesisFile,
      isFromGenesis: true,
      replicas: 1,
      feed,
      masterOptions: () => as('master'),
      replicaOptions: [...tls(), '--kafka-sasl', `oauthbearer:file://${tokenFile}`],
    })
    t.after(() => cluster.stop())
    await waitForNewBlocks(cluster.gateway.url, 5)

    const run = async (role: Role, ...args: string[]): Promise<string> => {
      const { code, output } = await DroverProcess.run(...args, '--feed', feed, ...as(role))
      assert.equal(code, 0, output)
      return output
    }
    const chain = ['--chain', String(CHAIN)]
    const snapshots = ['--snapshots', at('snapshots'), '--min-free-disk', '1MB']

    const summary = await run('replica', 'feed', 'inspect', '--summary', ...chain)
    assert.match(summary, /^positions +0 to \d+/m)
    assert.doesNotMatch(summary, /on disk/)
    const privileged = ['--feed', `kafka://${broker.address}/herd`, ...chain]
    assert.match(
      (await DroverProcess.run('feed', 'inspect', '--summary', ...privileged)).output,
      /^on disk +[1-9]/m,
    )

    await run('replica', 'feed', 'verify', ...chain)
    await run('feed upgrade', 'feed', 'upgrade', '--force', ...chain)
    const create = ['--datadir', join(cluster.dir, 'r1'), '--duty-cycle', '100', '--wait', '1m']
    await run('replica', 'snapshot', 'create', ...snapshots, ...create)
    const retain = ['--datadir', at('scratch'), '--keep', '1', '--retention-time', '0s']
    assert.match(
      await run('snapshot retain', 'snapshot', 'retain', ...snapshots, ...retain),
      /^trimmed [1-9]/m,
    )
    assert.match((await doctor(as('doctor'))).at(-1)?.text ?? '', /has the required settings/)

    await waitForNewBlocks(cluster.gateway.url, 3)
    const shown = await DroverProcess.run('config', 'show', 'replica', '--feed', feed, ...as('replica'))
    assert.match(shown.output, /kafka-sasl.*oauthbearer:http/)
    const logs = [shown.output, cluster.master.log, cluster.replicas[0]?.process.log].join('\n')
    assert.doesNotMatch(logs, /denied permission|sesame|eyJ|PRIVATE KEY/)
  })

  for (const role of ROLES)
    test(`${role} needs each of its operations, and the error names the missing one`, async () => {
      for (const missing of documented(role)) {
        const user = `${role}-without-${missing}`.replace(' ', '-')
        await allow(
          user,
          documented(role).filter((one) => one !== missing),
          user,
        )
        if (role !== 'master') {
          const log = await open(broker.address, user, [])
          await log.append([utf8('a')])
          await log.close()
        }

        const work = async (): Promise<void> => {
          if (role === 'doctor')
            throw new Error((await doctor(as(user), `drover.${user}.${CHAIN}.1`)).at(-1)?.text)

          const log = await open(listeners.tokens, user, as(user), role === 'master')
          try {
            if (role === 'master' || role === 'feed upgrade') await log.append([utf8('b')])
            await log.read(0, { maxBytes: 1 })
            if (role === 'snapshot retain') await log.trim(1)
          } finally {
            await log.close()
          }
        }
        await assert.rejects(
          work(),
          new RegExp(
            `topic drover\\.${user}.* the operation (Read or )?${missing}( or Describe)? on the topic`,
          ),
        )
      }
    })
})
