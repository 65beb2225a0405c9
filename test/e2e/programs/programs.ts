/** How each program is run, and which of its output is compared. Only the URL differs between the two runs. */
import { execFile } from 'node:child_process'
import { cpSync, globSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { Contract, JsonRpcProvider } from 'ethers'
import { contract } from '#test/e2e/geth/wallet.ts'
import { PROGRAMS } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import type { Endpoint, Facts } from './chain.ts'
import { traceValidations } from './validations.ts'

const FORGE = join(PROGRAMS, 'node_modules', '@foundry-rs', 'forge-linux-amd64', 'bin', 'forge')
const SENDERS_MODULES = join(PROGRAMS, 'senders', 'node_modules')
const RUN_MS_MAX = scaled(240_000)

export interface Task extends Facts, Endpoint {
  /** An empty directory for this run. */
  readonly dir: string
}

/** Returns lines of output by name. Each list must have several. */
export type Program = (task: Task) => Promise<Record<string, readonly string[]>>

/** Programs that only read. They run while the chain stands still. */
export const READERS = {
  async 'ethers queryFilter from block 0'({ url, token }) {
    const provider = new JsonRpcProvider(url)
    const abi = ['event Transfer(address indexed from, address indexed to, uint256 value)']
    const events = await new Contract(token, abi, provider)
      .queryFilter('Transfer')
      .finally(() => provider.destroy())
    return { events: events.map((event) => JSON.stringify(event)) }
  },

  async 'forge test --fork-url'(task) {
    const lines = []
    for (const block of [task.from + 2, task.to - 2]) {
      const output = await forge(task, `test --json -vv --fork-url ${task.url} --fork-block-number ${block}`)
      const suites: Record<string, { test_results: Record<string, ForgeTest> }> = JSON.parse(output)
      for (const [name, { status, kind, logs }] of Object.values(suites).flatMap((suite) =>
        Object.entries(suite.test_results),
      ))
        lines.push(JSON.stringify({ name, status, kind, logs }))
    }
    return { tests: lines }
  },

  Subsquid: (task) => script('subsquid.cjs', task),

  async 'ethereum-etl'(task) {
    await exportBlocks(task, task.to)
    await etl(task, `export_token_transfers -s ${task.from} -e ${task.to} -o transfers.csv`)
    await etl(task, `export_geth_traces -s ${task.from} -e ${task.to} -o traces.json`)
    return filesIn(task.dir, '*.{csv,json}')
  },

  async cryo(task) {
    const words = [join(import.meta.dirname, 'scripts', 'cryo-freeze.py'), JSON.stringify(task)]
    await run(task, 'python3.11', words, { PYTHONPATH: join(PROGRAMS, 'cryo') })
    return filesIn(task.dir, '*.csv')
  },

  'ERC-4337 validations': traceValidations,
} satisfies Record<string, Program>

/** Exports the blocks from before the feed, and their receipts, with ethereum-etl. */
export const exportOldBlocks: Program = async (task) => {
  await exportBlocks(task, task.lastOld)
  return filesIn(task.dir, '*.csv')
}

/** Programs that send transactions. Each run has its own account, so addresses and hashes are left out. */
export const SENDERS = {
  async 'forge script --broadcast'(task) {
    await forge(
      task,
      `script src/Deploy.sol:Deploy --broadcast --rpc-url ${task.url} --private-key ${task.key}`,
    )
    const [file = ''] = globSync(join(task.dir, 'broadcast', '*', '*', 'run-latest.json'))
    const { receipts }: { receipts: ForgeReceipt[] } = JSON.parse(readFileSync(file, 'utf8'))
    const lines = receipts.map(({ status, gasUsed, logs }) =>
      [status, gasUsed, ...logs.map(({ data }) => data)].join(),
    )
    return { receipts: lines.toSorted() }
  },

  "MetaMask's test bundler": (task) => script('bundler.cjs', task),

  async 'Hardhat Ignition'(task) {
    cpSync(join(import.meta.dirname, 'hardhat'), task.dir, { recursive: true })
    writeFileSync(join(task.dir, 'package.json'), '{"type":"module"}')
    symlinkSync(SENDERS_MODULES, join(task.dir, 'node_modules'))
    const line =
      'node_modules/.bin/hardhat ignition deploy ignition/modules/token.js --network endpoint --deployment-id token'
    await run(task, process.execPath, line.split(' '), {
      HOME: task.dir,
      HARDHAT_DISABLE_TELEMETRY: 'true',
      HARDHAT_IGNITION_CONFIRM_DEPLOYMENT: 'true',
      CI: 'true',
      ...{ URL: task.url, KEY: task.key, HOLDER: task.holder, TOKEN: JSON.stringify(contract('Token')) },
    })
    const journal = readFileSync(join(task.dir, 'ignition', 'deployments', 'token', 'journal.jsonl'), 'utf8')
    const receipts = journal.match(/^.*"TRANSACTION_CONFIRM".*$/gm)?.map((entry) => {
      const { futureId, receipt }: { futureId: string; receipt: Omit<ForgeReceipt, 'gasUsed'> } =
        JSON.parse(entry)
      return [futureId, receipt.status, ...receipt.logs.map(({ data }) => data)].join()
    })
    return { receipts: receipts ?? [] }
  },

  "Safe's protocol kit"(task) {
    symlinkSync(SENDERS_MODULES, join(task.dir, 'node_modules'))
    return script('safe.cjs', task)
  },
} satisfies Record<string, Program>

interface ForgeTest {
  readonly status: string
  /** Includes the gas used. */
  readonly kind: unknown
  readonly logs: unknown
}

interface ForgeReceipt {
  readonly status: string
  readonly gasUsed: string
  readonly logs: readonly { readonly data: string }[]
}

async function exportBlocks(task: Task, last: number): Promise<void> {
  const outputs = '--blocks-output blocks.csv --transactions-output transactions.csv'
  await etl(task, `export_blocks_and_transactions -s ${task.from} -e ${last} ${outputs}`)
  const hashes = readFileSync(join(task.dir, 'transactions.csv'), 'utf8').match(/^0x\w+/gm) ?? []
  writeFileSync(join(task.dir, 'hashes.txt'), hashes.join('\n'))
  await etl(
    task,
    'export_receipts_and_logs -t hashes.txt --receipts-output receipts.csv --logs-output logs.csv',
  )
}

function etl(task: Task, line: string): Promise<string> {
  const words = ['-m', 'ethereumetl', ...line.split(' '), '-p', task.url]
  return run(task, 'python3.11', words, { PYTHONPATH: join(PROGRAMS, 'etl') })
}

/** Runs forge in a copy of the project, without its cache of RPC responses and without other network access. */
function forge(task: Task, line: string): Promise<string> {
  cpSync(join(import.meta.dirname, 'forge'), join(task.dir, 'src'), { recursive: true })
  writeFileSync(join(task.dir, 'foundry.toml'), '[profile.default]\ntest = "src"\nevm_version = "prague"\n')
  return run(task, FORGE, line.split(' '), {
    FOUNDRY_SOLC: join(import.meta.dirname, 'scripts', 'solc.cjs'),
    FOUNDRY_NO_STORAGE_CACHING: 'true',
    FOUNDRY_OFFLINE: 'true',
    TOKEN: task.token,
    HOLDER: task.holder,
  })
}

/** Runs a script that uses a program as a library, and writes its output to `output.json`. */
async function script(name: string, task: Task): ReturnType<Program> {
  // A copy, so that it finds the program's version of ethers instead of this project's.
  cpSync(join(import.meta.dirname, 'scripts', name), join(task.dir, name))
  await run(task, process.execPath, [name, JSON.stringify(task)], {})
  return JSON.parse(readFileSync(join(task.dir, 'output.json'), 'utf8'))
}

async function run(
  { dir }: Task,
  program: string,
  words: readonly string[],
  env: NodeJS.ProcessEnv,
): Promise<string> {
  const all = { ...process.env, NODE_PATH: join(PROGRAMS, 'node_modules'), ...env }
  const { stdout } = await promisify(execFile)(program, words, {
    cwd: dir,
    env: all,
    timeout: RUN_MS_MAX,
    maxBuffer: 2 ** 26,
  })
  return stdout
}

/** Reads sorted lines, because these programs write them from several workers or from a hash map. */
function filesIn(dir: string, pattern: string): Record<string, string[]> {
  const linesOf = (name: string): string[] =>
    readFileSync(join(dir, name), 'utf8').trimEnd().split('\n').sort()
  return Object.fromEntries(globSync(pattern, { cwd: dir }).map((name) => [name, linesOf(name)]))
}
