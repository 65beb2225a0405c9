/** Rules about what a folder may contain, which the import rules of layers.ts cannot express. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { moduleOf } from './layers.ts'
import { type Layout, layoutViolations, readLayout } from './layout.ts'

const SRC = join(import.meta.dirname, '..', '..', 'src')
const sources = globSync('**/*.ts', { cwd: SRC })
  .filter((path) => !/\.(test|contract)\.ts$|\/testing\//.test(path))
  .sort()
  .map((path) => ({ path, text: readFileSync(join(SRC, path), 'utf8') }))

const COMMAND = /\b(define|client)Command[(<]|: Command (=|\{)/
/** The commands, without the modules that `dev`, `doctor` and `compare` keep beside theirs. */
const cli = sources.filter(({ path, text }) => moduleOf(path) === 'cli' || COMMAND.test(text))
/** The files of cli/ that define no command. */
const WITHOUT_COMMAND = {
  'it selects the command': ['commands', 'main', 'program', 'run'],
  'it prints': [
    'status/cluster-view',
    'status/load-view',
    'status/report-text',
    'status/screen',
    'status/status',
    'status/stores-view',
    'status/watch',
    'feed/summary',
    'help',
    'snapshot/status',
  ],
}

/** Modules that start threads or processes, listen on ports, or open stores. */
const WIRING = [
  /^node:(child_process|cluster|worker_threads|net|tls|http)/,
  /^#service\/runtime\/\w+\/(worker|thread-pool|supervisor|port|http)\.ts/,
  /^#base\/io\/(channel|node\/(thread|net|http|web-socket|disk)\/(?!limits))/,
  /^#store\/(open-store|lmdb\/(?!limits))/,
]

const RAW_MESSAGE = /\bpostMessage\(|\bprocess\.send(\?\.)?\(|\bchild\??\.send\(|\bMailbox</
/** The files that exchange messages with another thread or process without a `Channel`. */
const WITHOUT_CHANNEL = {
  'it implements channels': ['base/io/channel', 'base/io/mailbox', 'base/io/node/thread/mailbox'],
  'it reports a start or a failure, or requests a stop': [
    'cli/dev/watchdog',
    'service/runtime/lifecycle/service',
    'service/runtime/threads/worker',
    'service/runtime/threads/worker-entry',
    'service/repair/damage-alarm',
    'service/snapshot/forked-run',
    'service/snapshot/scheduled-run',
  ],
  'its messages have no replies': [
    'base/io/node/net/thread-channel',
    'service/runtime/threads/thread-peers',
    'service/gossip/discovered-peers',
    'service/replica/workers/compute',
    'service/replica/rpc-role',
    'service/snapshot/locations',
  ],
  'it streams with flow control': ['replica/sync/read-ahead/reader'],
  'a compute worker has one job at a time, which the scheduler tracks': [
    'replica/rpc/compute/compute-queue',
    'replica/rpc/compute/compute-worker',
  ],
}

const listed = (table: Record<string, string[]>, folder = ''): string[] =>
  Object.values(table)
    .flatMap((names) => names.map((name) => `${folder}${name}.ts`))
    .sort()

test('layoutViolations rejects each departure from the layers', () => {
  const layout = readLayout()
  const importing = (module: string, other: string) => ({ allowed: { [module]: [other] } })
  const departures: [Partial<Layout>, RegExp][] = [
    [{ folders: [...layout.folders, 'tenth'] }, /at most 9 folders.*tenth is not among the layers/],
    [{ entries: layout.entries.filter((path) => path !== 'store/README.md') }, /store needs a README/],
    [{ entries: [...layout.entries, 'base/new'] }, /base\/new is in no module/],
    [{ mapped: layout.mapped.slice(1) }, /must have these rows/],
    [importing('ethereum/rpc', 'store'), /not below it/],
    [importing('gateway', 'replica'), /not below it/],
    [importing('service', 'cli/doctor'), /not below it/],
    [importing('cli', 'sim'), /not below it/],
  ]
  assert.deepEqual(layoutViolations(layout), [])
  for (const [change, message] of departures)
    assert.match(layoutViolations({ ...layout, ...change }).join(), message)
})

test('every file in cli/ defines a command, selects one, or prints', () => {
  const others = cli.flatMap(({ path, text }) => (COMMAND.test(text) ? [] : path))
  assert.deepEqual(others, listed(WITHOUT_COMMAND, 'cli/'))
})

test('commands leave threads, processes, ports and stores to service/', () => {
  const found = cli
    .filter(({ path }) => path !== 'cli/main.ts') // it is the entry point of threads too
    .flatMap(({ path, text }) =>
      [...text.matchAll(/(?:^import (?!type )[^']*|\bimport\()'([^']+)'/gm)].flatMap(([, name = '']) =>
        WIRING.some((pattern) => pattern.test(name)) ? `${path} imports ${name}` : [],
      ),
    )
  assert.deepEqual(found, [])
})

test('threads and processes call each other only through a Channel', () => {
  const raw = sources.flatMap(({ path, text }) => (RAW_MESSAGE.test(text) ? path : []))
  assert.deepEqual(raw, listed(WITHOUT_CHANNEL))
})
