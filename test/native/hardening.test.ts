/** Checks with binutils that the C programs are static and hardened, on both processors. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { compilerFlags, platforms } from '../../packaging/native.ts'
import { run } from '../../simulations/lab/programs.ts'
import { buildDirectory, programNames, sourcesOf } from './programs.ts'

for (const { name: platform, compiler } of platforms)
  for (const name of programNames)
    test(`${name} for ${platform} is static and hardened`, async () => {
      const program = join(buildDirectory, '..', platform, name)
      const elf = await run([
        'readelf',
        '--wide',
        '--file-header',
        '--segments',
        '--dynamic',
        program,
      ])
      assert.match(elf, platform === 'linux-x64' ? /Machine:.*X86-64/ : /Machine:.*AArch64/)
      assert.doesNotMatch(elf, /INTERP|NEEDED/)
      for (const property of [/Flags: NOW PIE/, /GNU_RELRO/, /GNU_STACK.* RW /])
        assert.match(elf, property)

      // The static C library has these checks anyway, so look at our own code.
      const [main = ''] = sourcesOf(name)
      const assembly = await run([compiler, ...compilerFlags, '-S', '-o', '-', main])
      assert.ok(/%fs:40|__stack_chk_guard/.test(assembly), 'a function loads the stack canary')
      const macros = await run([compiler, ...compilerFlags, '-E', '-dM', main])
      assert.match(macros, /^#define __USE_FORTIFY_LEVEL 2$/m)
    })
