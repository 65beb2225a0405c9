/** Builds the Containerfile and a pause image as archives. No image registry is contacted. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { addNode } from '#test/chaos/deploy/image.ts'
import { KUBERNETES } from '#test/support/prerequisites.ts'
import { ownRelease } from '#service/runtime/release.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { MOUNT_PROGRAMS } from './namespaces.ts'

/** The name in the values of docs/production/containers.md. */
export const IMAGE = `registry.example.com/drover:${ownRelease()}`

/** Writes `drover.tar` and `pause.tar` to `dir`. */
export function buildImages(dir: string): void {
  console.log('building the image (about two minutes)')
  const cwd = join(dir, 'build')
  const base = join(dir, 'build/base')
  cpSync(join(KUBERNETES, 'base-image'), base, { recursive: true, verbatimSymlinks: true })
  for (const folder of ['tmp', 'root', 'var/lib']) mkdirSync(join(base, folder), { recursive: true })
  writeFileSync(join(base, 'etc/passwd'), 'root:x:0:0::/root:/bin/sh\nnode:x:1000:1000::/home/node:/bin/sh\n')
  writeFileSync(join(base, 'etc/nsswitch.conf'), 'hosts: files dns\n')
  writeFileSync(join(cwd, 'policy.json'), JSON.stringify({ default: [{ type: 'insecureAcceptAnything' }] }))
  const variables = addNode(base).map((variable) => `--env=${variable}`)
  const script = `${MOUNT_PROGRAMS}
    b() { buildah --root=$PWD/store --runroot=$PWD/run --storage-driver=overlay "$@"; }
    policy=--signature-policy=$PWD/policy.json
    c=$(b from $policy scratch); chmod 1777 base/tmp; cp -a base/. "$(b mount $c)"
    b config "$@" $c; b commit $policy --quiet --rm $c base
    c=$(b from $policy scratch); cp /usr/bin/catatonit "$(b mount $c)/pause"
    b config --entrypoint '["/pause","-P"]' --user 65535 $c
    b commit $policy --quiet --rm $c docker-archive:../pause.tar:localhost/pause:1
    b build $policy --isolation=chroot --pull-never --build-arg=BASE=localhost/base --tag=drover -f ${ROOT}/Containerfile ${ROOT}
    b push $policy --quiet drover docker-archive:../drover.tar:${IMAGE}`
  rmSync(join(dir, 'pause.tar'), { force: true })
  execFileSync('unshare', ['--mount', 'sh', '-ec', script, 'sh', ...variables], { cwd, stdio: 'pipe' })
  rmSync(cwd, { recursive: true })
}
