/** Snapshots in a real bucket with versioning, Object Lock and lifecycle rules. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import {
  CreateBucketCommand,
  type LifecycleRule,
  PutBucketLifecycleConfigurationCommand,
  PutObjectLockConfigurationCommand,
  S3Client,
} from '@aws-sdk/client-s3'
import { prune } from '#cluster/snapshot/repository/prune.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import { openRepository } from '#service/snapshot/locations.ts'
import { stored } from '#store/testing/stored.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'
import { freePort } from '#test/support/free-port.ts'
import { MINIO, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { liveStore, lock, step } from './live-store.ts'

const Bucket = 'locked'
const credentials = { accessKeyId: 'tests', secretAccessKey: 'not a secret' }

test('a bucket with versioning and a default Object Lock retention', needs('minio'), async (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-minio-'))
  const address = `127.0.0.1:${await freePort()}`
  const server = spawn(
    MINIO,
    ['server', '--address', address, '--certs-dir', join(dir.path, 'certs'), join(dir.path, 'data')],
    {
      stdio: 'ignore',
      env: {
        HOME: dir.path,
        MINIO_ROOT_USER: credentials.accessKeyId,
        MINIO_ROOT_PASSWORD: credentials.secretAccessKey,
        MINIO_BROWSER: 'off',
        MINIO_UPDATE: 'off',
      },
    },
  )
  await using _server = {
    async [Symbol.asyncDispose]() {
      if (server.kill('SIGKILL')) await once(server, 'exit')
    },
  }

  const endpoint = `http://${address}`
  const admin = new S3Client({ endpoint, credentials, region: 'us-east-1', forcePathStyle: true })
  t.after(() => admin.destroy())
  await waitFor('a bucket', 60_000, () =>
    admin.send(new CreateBucketCommand({ Bucket, ObjectLockEnabledForBucket: true })),
  )
  const Rule = { DefaultRetention: { Mode: 'GOVERNANCE', Days: 1 } } as const
  await admin.send(
    new PutObjectLockConfigurationCommand({
      Bucket,
      ObjectLockConfiguration: { ObjectLockEnabled: 'Enabled', Rule },
    }),
  )

  Object.assign(process.env, {
    AWS_ACCESS_KEY_ID: credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
    AWS_REGION: 'us-east-1',
    AWS_PROFILE: '',
  })
  const repository = await openRepository(
    { ...NO_SECURITY, snapshots: [`s3://${Bucket}/eu`], s3Endpoint: endpoint },
    t.signal,
  )

  await t.test('takes, prunes and verifies snapshots', async () => {
    const { take, grow } = await liveStore(1)
    await take({ repository, base: repository })
    await grow()
    const newest = await take({ repository, base: repository })

    assert.equal((await prune(repository, { keep: 1 }, lock)).removed, 1)
    assert.deepEqual(await repository.listAll(), [newest])
    await verifySnapshot(newest, { repository, compress: stored, step })
  })

  await t.test('draws warnings until its rules expire old versions, and nothing else', async () => {
    const warnings = async () => (await repository.first.audit?.('write'))?.map(({ text }) => text)
    const setRule = (rule: Omit<LifecycleRule, 'Status'>) => {
      const Rules = [{ ID: 'r', Status: 'Enabled', Filter: { Prefix: 'eu/' }, ...rule } as const]
      return admin.send(
        new PutBucketLifecycleConfigurationCommand({ Bucket, LifecycleConfiguration: { Rules } }),
      )
    }
    const NoncurrentVersionExpiration = { NoncurrentDays: 1 }

    assert.deepEqual(await warnings(), ['the bucket is versioned, so pruning frees no space'])
    await setRule({ NoncurrentVersionExpiration, Expiration: { Days: 30 } })
    assert.deepEqual(await warnings(), ['the lifecycle rule "r" deletes objects by age'])
    await setRule({ NoncurrentVersionExpiration, Expiration: { ExpiredObjectDeleteMarker: true } })
    assert.deepEqual(await warnings(), [])
  })
})
