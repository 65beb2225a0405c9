/** Checks that the commands and the excerpts of cluster files in the operators' pages are valid, without running them. */
import assert from 'node:assert/strict'
import { createECDH } from 'node:crypto'
import { globSync, readFileSync } from 'node:fs'
import test from 'node:test'
import { parse } from 'yaml'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { optionsFor } from '#service/cluster-file/machine.ts'
import { registry } from '#cli/commands.ts'
import { requireCommand } from '#cli/program.ts'
import { readsDefaultFile } from '#service/options/flags.ts'
import { parseOptions } from '#service/options/parse.ts'

type Tree = Record<string, unknown>

const PATHS = globSync([
  'docs/operations/*.md',
  'docs/production/{move-traffic,requirements}.md',
  'docs/reference/state-dump.md',
])
const PAGES = PATHS.map((path) => ({ path, text: readFileSync(path, 'utf8') }))
const NODE_KEY = createECDH('secp256k1').generateKeys('hex').slice(2)
const BASE: Tree = {
  cluster: 'prod',
  chain: 'mainnet',
  secretFile: 'secret',
  machines: { node1: { address: 'node1', roles: ['master', 'replica', 'gateway'] } },
  feed: { embedded: 'node1', trimSecretFile: 'trim-secret' },
  master: { client: '/var/lib/geth/geth.ipc' },
  snapshots: { url: '/mnt/snapshots' },
}

/** What runs a command as another user or in a container. */
const WRAPPER = /^ *(sudo -u drover|docker compose .* exec drover|kubectl exec .* --) (?=drover )/

const isTree = (value: unknown): value is Tree => typeof value === 'object' && !Array.isArray(value)

function merge(base: unknown, more: unknown): unknown {
  if (!isTree(base) || !isTree(more)) return more
  return {
    ...base,
    ...Object.fromEntries(Object.entries(more).map(([key, one]) => [key, merge(base[key], one)])),
  }
}

function readWith(excerpt: Tree) {
  const text = JSON.stringify(merge(BASE, 'node1' in excerpt ? { machines: excerpt } : excerpt))
  return parseClusterFile(text, { path: '/etc/drover/drover.yaml', environment: {} })
}

function blocksOf(text: string, language: string): string[] {
  const blocks = [...text.matchAll(/^ *```(\w*)\n(.*?)^ *```$/gms)]
  return blocks.flatMap(([, kind, body = '']) => (kind === language ? body : []))
}

test('every excerpt of a cluster file in the operations pages is valid', () => {
  const excerpts = PAGES.flatMap(({ path, text }) => blocksOf(text, 'yaml').map((body) => ({ path, body })))
  assert.ok(excerpts.length > 15)
  for (const { path, body } of excerpts)
    assert.doesNotThrow(
      () => readWith(parse(body.replace('KEY@', `${NODE_KEY}@`)) as Tree),
      `${path}:\n${body}`,
    )
})

test('every command in the operations pages has the options that it needs on a machine of the cluster', async () => {
  const file = readWith({})
  const lines = PAGES.flatMap(({ text }) => [
    ...blocksOf(text, 'sh').flatMap((body) => body.replaceAll('\\\n', '').split('\n')),
    ...[...text.matchAll(/`(drover [^`]*)`/g)].map(([, line = '']) => line),
  ])
  const bare = lines.map((line) => line.replace(WRAPPER, ''))
  const commands = new Set(bare.flatMap((line) => /^ *drover ([^#>]*)/.exec(line)?.[1]?.trim() ?? []))
  assert.ok(commands.size > 40)
  for (const line of commands) {
    // These are named in prose without their options, or pass them on to another command.
    if (/^(init|config show)/.test(line)) continue
    const { entry, args } = requireCommand(line.match(/'[^']*'|\S+/g) ?? [], registry)
    const { options } = await entry.load()
    const given = readsDefaultFile(entry.name)
      ? optionsFor(entry.name, { file, machine: file.machines[0] })
      : {}
    assert.doesNotThrow(() => parseOptions(options, { args, environment: {}, file: given }), `drover ${line}`)
  }
})
