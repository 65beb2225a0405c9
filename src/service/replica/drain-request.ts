/**
 * Asks a running replica to drain, which means to finish its open requests and exit. This needs no port. The
 * sender writes the command to a file in the data directory and sends SIGUSR2, so it needs permission to
 * signal the process. The pid comes from a lock file that the replica holds, so the signal never reaches
 * another process that has reused the pid.
 */
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { lockHolderPid, lockFile } from '#base/io/node/disk/directory-lock.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import type { Logger } from '#base/io/logger.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'

const COMMAND = 'drain'
const SIGNAL = 'SIGUSR2'
/**
 * How long the sender waits for the replica to exit. It covers three steps: the time for which the replica
 * still accepts requests, the time to finish the open ones, and the shutdown.
 */
const COMMAND_TIMEOUT_MS = 120_000
const POLL_INTERVAL_MS = 50
/** If a command fails, the replica overwrites the command file with this prefix and the error. */
const FAILED = 'failed: '

/**
 * Calls `drain` for each request, one at a time, until the process exits. The data directory must exist.
 *
 * @returns a function that stops listening, which tells a sender that the replica has stopped
 */
export function listenForDrain(dataPath: string, drain: () => Promise<void>, log: Logger): () => void {
  const file = commandFile(dataPath)
  const handlePending = async (): Promise<void> => {
    if (ifPossible(() => readCommand(file)) !== COMMAND)
      return log.warn('ignoring signal: no drain was requested', { signal: SIGNAL, file })

    log.info('drain requested', { dataPath })
    try {
      await drain()
      rmSync(file, { force: true })
    } catch (error) {
      log.error('drain failed', { error: messageOf(error) })
      ifPossible(() => replaceFile(file, FAILED + messageOf(error)))
    }
  }

  // Discard a command that was meant for an earlier process.
  rmSync(file, { force: true })

  let lastRequest = Promise.resolve()
  const onSignal = (): void => {
    lastRequest = lastRequest.then(handlePending)
  }
  // Always leave a handler, because the signal would otherwise terminate the process.
  if (process.listenerCount(SIGNAL) === 0) process.on(SIGNAL, () => {})

  // Publish the pid only now that the signal is handled.
  const release = lockFile(lockPath(dataPath))
  process.on(SIGNAL, onSignal).once('exit', release)
  return () => {
    process.off(SIGNAL, onSignal).off('exit', release)
    release()
  }
}

/**
 * Asks the replica that runs on `dataPath` to drain, and waits until it has exited.
 *
 * @throws Fault drain/no-replica, drain/failed, drain/timeout
 */
export async function requestDrain(dataPath: string): Promise<void> {
  const pid = lockHolderPid(lockPath(dataPath))
  if (pid === undefined)
    throw new Fault(
      'drain/no-replica',
      `no replica is running on ${dataPath}: use the --datadir that the replica was started with`,
      { dataPath },
    )

  const file = commandFile(dataPath)
  try {
    replaceFile(file, COMMAND)
    process.kill(pid, SIGNAL)
  } catch (cause) {
    const message = `cannot signal the replica (pid ${pid}): ${messageOf(cause)}; run this command as the replica's user`
    throw new Fault('drain/failed', message, { pid }, { cause })
  }

  const untilMs = performance.now() + COMMAND_TIMEOUT_MS
  while (performance.now() < untilMs) {
    // Check for the exit before reading the file, so that an error written just before the exit is not missed.
    const hasExited = lockHolderPid(lockPath(dataPath)) !== pid
    const content = readCommand(file)
    if (content?.startsWith(FAILED)) {
      rmSync(file, { force: true })
      throw new Fault('drain/failed', `the replica reported an error: ${content.slice(FAILED.length)}`, {
        pid,
      })
    }
    if (hasExited) return

    await sleep(POLL_INTERVAL_MS)
  }

  throw new Fault('drain/timeout', `timed out waiting for the replica (pid ${pid}) to exit; see its log`, {
    pid,
  })
}

function readCommand(file: string): string | undefined {
  return existsSync(file) ? readFileSync(file, 'utf8').trim() : undefined
}

function commandFile(dataPath: string): string {
  return join(dataPath, 'replica.command')
}

function lockPath(dataPath: string): string {
  return join(dataPath, 'replica.lock')
}
