/** Points every kind of address at every kind of port, with the real listeners on loopback. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import { type Logger, silent } from '#base/io/logger.ts'
import { flagsOf, type PortKind, PORTS } from '#base/io/net/ports.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createTransport } from '#base/io/node/net/transport.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { AddressKind } from '#base/lib/options.ts'
import { initiateHandshake } from '#cluster/net/handshake.ts'
import { type ServiceName, PORT_OF } from '#cluster/net/handshake-machine.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { checkAddresses } from './check-addresses.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { httpServerFor } from '#service/runtime/ports/http.ts'

installPrebuiltWasm()
const versions = { from: 1, to: 1 }
const deps = { transport: createTransport(), clock: createClock(), random: createRandom(), take() {} }
const KINDS = Object.keys(PORTS) as PortKind[]
const SERVICES = Object.keys(PORT_OF) as ServiceName[]

function recordingLogger(lines: string[]): Logger {
  return { ...silent, warn: (message, fields) => void lines.push(`${message}: ${String(fields?.['error'])}`) }
}

const hostWarnings: string[] = []
const closers: (() => Promise<void>)[] = []
test.after(() => Promise.all(closers.map((close) => close())))

async function listen(kind: PortKind, host: string, port: number): Promise<string> {
  const service = SERVICES.find((each) => PORT_OF[each] === kind)
  if (service === undefined) {
    const options = { kind, link: '10.0.0.1:8556', host, port, bodyBytesMax: 0 }
    const listener = await httpServerFor({}).listen(options, () => assert.fail('a probe reached the handler'))
    closers.push(() => listener.close({ graceMs: 0 }))
    return `${host}:${listener.port}`
  }
  const server = {
    name: kind,
    services: { [service]: { versions, secret: 'secret' } },
    about: () => new Uint8Array(),
  }
  const listener = await listenForServices(`${host}:${port}`, server, {
    ...deps,
    logger: recordingLogger(hostWarnings),
  })
  closers.push(() => listener.close())
  return listener.address
}

const addresses = Object.fromEntries(
  await Promise.all(KINDS.map(async (kind) => [kind, await listen(kind, '127.0.0.1', 0)])),
) as Record<PortKind, string>

/** Returns the warnings. */
async function check(address: AddressKind, value: readonly string[], origin: 'flag' | 'default' = 'flag') {
  const warnings: string[] = []
  const table = { option: { flag: 'option', type: 'list', address, help: '' } } as const
  const parsed = { values: { option: value }, origins: { option: origin } }
  await checkAddresses(table, parsed as never, recordingLogger(warnings))
  return warnings
}

const JSON_RPC = ['gateway', 'gateway-admin', 'replica'] as const
const CASES: Record<AddressKind, readonly [prefix: string, accepted: readonly PortKind[], wanted: string]> = {
  feed: ['', ['feed'], "not a feed host's internal port.*--listen"],
  link: ['', ['link'], 'not the internal port of a replica or master.*--listen'],
  snapshots: ['peer:', ['link'], 'not the internal port of a replica or master'],
  gossip: ['', ['feed', 'link', 'gossip', 'control', 'group'], 'not an internal port.*--listen'],
  control: ['', ['control', 'group'], "not a control store member's internal port.*--listen"],
  'control-members': ['1=', ['control', 'group'], "not a control store member's internal port"],
  master: ['http://', ['master'], "not a master's HTTP port"],
  gateway: ['http://', ['gateway', 'gateway-admin'], "not a gateway's HTTP port"],
  'gateway-rpc': ['http://', ['gateway', 'gateway-admin', 'replica'], "not a gateway's HTTP port"],

  client: ['http://', [], 'not a node'],
  'json-rpc': ['http://', JSON_RPC, 'not a JSON-RPC endpoint'],
  'http-service': ['http://', [], 'not the external service'],
}

for (const [option, [prefix, accepted, wanted]] of Object.entries(CASES))
  test(`checkAddresses names what a ${option} address reached and what it needs`, async () => {
    for (const kind of KINDS) {
      const checking = check(option as AddressKind, [prefix + addresses[kind]])
      const message = new RegExp(`--option \\S*${addresses[kind]} is ${PORTS[kind].name}, ${wanted}`)
      if (accepted.includes(kind)) assert.deepEqual(await checking, [])
      else if (option.startsWith('client') && JSON_RPC.some((each) => each === kind))
        assert.match(String(await checking), message)
      else await assert.rejects(checking, { code: 'options/wrong-port', message })
    }
    assert.deepEqual(hostWarnings, [], 'a probe is not logged as a rejected caller')
  })

test("checkAddresses suggests a replica's internal port when it finds the HTTP port", async () => {
  await assert.rejects(check('link', [addresses.replica]), /--listen \(port 8556\)$/)
})

test('checkAddresses only warns about a default, or about one entry of a list', async () => {
  assert.match(String(await check('link', [addresses.feed], 'default')), /is a feed host's internal port/)
  assert.match(
    String(await check('link', [addresses.feed, addresses.link])),
    /is a feed host's internal port/,
  )
})

test('checkAddresses never fails on closed ports or foreign servers, and runs no handler of theirs', async (t) => {
  let requests = 0
  const server = createServer(() => requests++).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const foreign = `127.0.0.1:${(server.address() as AddressInfo).port}`
  assert.deepEqual(await check('feed', ['127.0.0.1:1', 'nonsense', `kafka://${foreign}/a`]), [])
  assert.deepEqual(await check('client', [`http://${foreign}`]), [])
  assert.match(String(await check('feed', [foreign])), /is an HTTP server, not a feed host's internal port/)
  assert.equal(requests, 0)
})

test('a handshake with a wrong port that was opened later fails at once with both kinds', async () => {
  // With the second name, the length of the hello starts with a letter, as an HTTP method does.
  for (const service of SERVICES)
    for (const kind of KINDS.filter((each) => each !== PORT_OF[service]))
      for (const name of ['', 'a'.repeat(12)]) {
        const connection = await deps.transport.connect(addresses[kind], { timeoutMs: 10_000 })
        const reached = Object.values<string>(PORT_OF).includes(kind) ? PORTS[kind].name : 'an HTTP port'
        await assert.rejects(
          initiateHandshake(connection, { role: 'member', name, service, versions, secret: 'secret' }, deps),
          {
            code: 'handshake/service',
            message: new RegExp(`is ${reached}, not ${PORTS[PORT_OF[service]].name}`),
          },
        )
      }
})

for (const kind of KINDS)
  test(`${PORTS[kind].name} that cannot be bound names ${flagsOf(kind)}`, async () => {
    const port = Number(addresses[kind].split(':')[1])
    const taken = { code: 'net/port-in-use', message: new RegExp(`--${PORTS[kind].flags.at(-1)}$`) }
    await assert.rejects(listen(kind, '127.0.0.1', port), taken)
    // TEST-NET-1 (RFC 5737) is on no interface.
    const unusable = {
      code: 'net/listen-failed',
      message: new RegExp(`no such address.*check ${flagsOf(kind)}; behind NAT`),
    }
    await assert.rejects(listen(kind, '192.0.2.1', port), unusable)
  })
