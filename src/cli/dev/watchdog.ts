/**
 * The watchdog process between `drover dev` and anvil. When its IPC channel closes, it saves anvil's chain if the
 * cluster depends on it, and then stops anvil. The channel also closes when the parent is killed, so a data directory
 * survives `kill -9`, and no process is left behind. A message from the parent suspends or resumes anvil.
 *
 * Arguments: the data directory, anvil's URL, and anvil's command line.
 */
import { spawn } from 'node:child_process'
import { existsSync, openSync, rmSync, writeSync } from 'node:fs'
import { setProcessTitle } from '#service/runtime/lifecycle/process-title.ts'
import { lockFile } from '#base/io/node/disk/directory-lock.ts'
import { messageOf } from '#base/lib/fault.ts'
import { Channel } from '#base/io/channel.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import { chainFiles } from './chain-files.ts'
import { call } from './json-rpc.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'

export interface WatchdogMethods {
  /** Pauses or resumes anvil. */
  signal(name: 'SIGSTOP' | 'SIGCONT'): void
}

/** Time for anvil to exit by itself before it is killed. */
const STOP_TIMEOUT_MS = 5_000

const [dir = '', url = '', command = '', ...args] = process.argv.slice(2)
setProcessTitle(['watchdog', dir])

const files = chainFiles(dir)
const log = openSync(files.log, 'a')
let isStopping = false

// Register the handlers before anvil starts, so that no signal can orphan it.
for (const event of ['disconnect', 'SIGTERM', 'SIGINT', 'SIGHUP']) process.on(event, () => void stop())
process.on('exit', lockFile(files.lock))

const anvil = spawn(command, args, { stdio: ['ignore', log, log] })
anvil.on('exit', (code) => process.exit(code ?? 1))
anvil.on('error', (error) => {
  writeSync(log, `cannot start ${command}: ${error.message}\n`)
  process.exit(1)
})

new Channel<WatchdogMethods>(createProcessMailbox(process)).serve({
  signal: (name) => isStopping || anvil.kill(name),
})

if (process.connected) process.send?.({ kind: 'ready' }, undefined, undefined, () => {})
else void stop() // the parent exited while this process was loading

async function stop(): Promise<void> {
  if (isStopping) return
  isStopping = true

  anvil.kill('SIGCONT')
  try {
    if (existsSync(files.unsaved)) await saveChain()
  } catch (error) {
    writeSync(log, `cannot save the chain: ${messageOf(error)}\n`)
  }

  anvil.kill('SIGINT')
  setTimeout(() => anvil.kill('SIGKILL'), STOP_TIMEOUT_MS).unref()
}

async function saveChain(): Promise<void> {
  // Stop mining first, because a master may still be running, and must not publish a block that the dump
  // lacks.
  await call(url, 'evm_setIntervalMining', [0])
  replaceFile(files.state, String(await call(url, 'anvil_dumpState', [true])))
  rmSync(files.unsaved)
}
