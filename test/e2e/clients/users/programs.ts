/**
 * The library compatibility workloads (user.ts) that run as separate programs: Foundry's `cast`, and a
 * web3.py script.
 */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { erc20Abi } from 'viem'
import { LIBRARIES } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import type { Results, Task, LibraryWorkload } from './user.ts'

const CAST = join(LIBRARIES, 'node_modules', '@foundry-rs', 'cast-linux-amd64', 'bin', 'cast')
const RUN_MS_MAX = scaled(120_000)

export const cast: LibraryWorkload = {
  async read({ url, token, holder, hash }) {
    const results: Results = {}
    for (const line of [
      'chain-id',
      'gas-price',
      'block latest --full --json',
      'block 2 --raw',
      `tx ${hash}`,
      `receipt ${hash}`,
      `code ${token}`,
      `storage ${token} 2`,
      `call ${token} balanceOf(address)(uint256) ${holder} --block 2`,
      `logs --from-block 0 --address ${token}`,
      `estimate ${token} approve(address,uint256) ${holder} 7`,
      `access-list ${token} approve(address,uint256) ${holder} 7`,
      `run ${hash}`,
    ])
      results[line] = await runCast(line, url)
    const revert = runCast(`call ${token} transfer(address,uint256) ${holder} 7`, url)
    return { ...results, revert: await revert.catch((error) => error.stderr) }
  },
  async send({ url, token, holder, key }) {
    const line = `send ${token} approve(address,uint256) ${holder} 7 --private-key ${key} --json`
    const { status, gasUsed, logs } = JSON.parse(await runCast(line, url))
    return { status, gasUsed, logged: logs[0].data }
  },
}

export const web3Py: LibraryWorkload = {
  read: (task) => runPython('read', task),
  send: (task) => runPython('send', task),
}

/**
 * Runs `cast` without its cache, so that a second run sends its requests again, and offline, so that it does
 * not look up function names.
 */
function runCast(line: string, url: string): Promise<string> {
  return run(CAST, line.split(' '), {
    ETH_RPC_URL: url,
    FOUNDRY_NO_STORAGE_CACHING: 'true',
    FOUNDRY_OFFLINE: 'true',
  })
}

async function runPython(part: keyof LibraryWorkload, task: Task): Promise<Results> {
  const words = [join(import.meta.dirname, 'web3-py.py'), part, JSON.stringify({ ...task, abi: erc20Abi })]
  return JSON.parse(await run('python3', words, { PYTHONPATH: join(LIBRARIES, 'python') }))
}

async function run(program: string, words: readonly string[], env: NodeJS.ProcessEnv): Promise<string> {
  return (await promisify(execFile)(program, words, { env: { ...process.env, ...env }, timeout: RUN_MS_MAX }))
    .stdout
}
