/** Rules about what a folder may contain, which the import rules of layers.ts cannot express. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { allowedImports } from './layers.ts'

const SRC = join(import.meta.dirname, '..', 'src')
const sources = globSync('**/*.ts', { cwd: SRC })
  .filter((path) => !/\.(test|contract)\.ts$|\/testing\//.test(path))
  .sort()
  .map((path) => ({ path, text: readFileSync(join(SRC, path), 'utf8') }))
const cli = sources.filter(({ path }) => path.startsWith('cli/'))

const COMMAND = /\b(define|client)Command[(<]|: Command (=|\{)/
/** The files of cli/ that define no command. */
const WITHOUT_COMMAND = {
  'it selects the command': ['commands', 'main', 'program', 'run'],
  'it prints': [
    'compare/report',
    'dashboard/cluster-view',
    'dashboard/report-text',
    'dashboard/screen',
    'dashboard/status',
    'dashboard/watch',
    'dev/ready-line',
    'dev/start-progress',
    'dev/status-line',
    'doctor/findings',
    'feed/summary',
    'help',
    'snapshot/status',
  ],
}

/** Modules that start threads or processes, listen on ports, or open stores. */
const WIRING = [
  /^node:(child_process|cluster|worker_threads|net|tls|http)/,
  /^#runtime\/(worker|thread-pool|supervisor|port|http)\.ts/,
  /^#io\/(channel|node\/(thread|net|http|web-socket|disk)\/(?!limits))/,
  /^#store\/(open-store|lmdb\/(?!limits))/,
]

const RAW_MESSAGE = /\bpostMessage\(|\bprocess\.send(\?\.)?\(|\bchild\??\.send\(|\bMailbox</
/** The files that exchange messages with another thread or process without a `Channel`. */
const WITHOUT_CHANNEL = {
  'it implements channels': ['io/channel', 'io/mailbox', 'io/node/thread/mailbox'],
  'it reports a start or a failure, or requests a stop': [
    'dev/watchdog',
    'runtime/service',
    'runtime/worker',
    'runtime/worker-entry',
    'service/repair/open-refillable',
    'service/snapshot/forked-run',
    'service/snapshot/scheduled-run',
  ],
  'its messages have no replies': [
    'io/node/net/thread-channel',
    'runtime/thread-peers',
    'service/gossip/discovered-peers',
    'service/replica/workers/compute',
    'service/replica/workers/rpc',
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

test('every top-level folder has import rules, and none may import cli/ or the simulator', () => {
  const folders = new Set(['sim', ...sources.map(({ path }) => path.split('/')[0])])
  assert.deepEqual(new Set(Object.keys(allowedImports)), folders)
  for (const [folder, allowed] of Object.entries(allowedImports))
    assert.ok(!allowed.includes('cli') && !allowed.includes('sim'), folder)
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
