/**
 * Runs versitygw, an S3-compatible server, on a directory with one bucket. This process and its later
 * children get the credentials.
 */
import { spawn } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from '#test/support/free-port.ts'
import { VERSITYGW } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

/** Starts the server. Objects at the returned location are the files under `dir/bucket/snapshots`. */
export async function startS3(dir: string) {
  const address = `127.0.0.1:${await freePort()}`
  mkdirSync(join(dir, 'bucket'), { recursive: true })
  const access = 'tests'
  const secret = 'not a secret'
  Object.assign(process.env, {
    AWS_ACCESS_KEY_ID: access,
    AWS_SECRET_ACCESS_KEY: secret,
    AWS_REGION: 'us-east-1',
  })
  const server = spawn(VERSITYGW, ['--access', access, '--secret', secret, '--port', address, 'posix', dir], {
    stdio: 'ignore',
  })
  const stop = (): void => void server.kill('SIGKILL')
  process.once('exit', stop)
  await waitFor('the S3 server', 60_000, () => fetch(`http://${address}`))
  return { location: 's3://bucket/snapshots', endpoint: `http://${address}`, stop }
}
