/** Runs the conformance suite for `Kernel` on the real kernel. */

import { testKernelConformance } from '../../conformance/kernel.ts'
import { makeKernelFixture } from './host.ts'
import { rerunInNamespace } from './in-namespace.ts'

if (await rerunInNamespace(import.meta.url)) testKernelConformance('rtnetlink', makeKernelFixture)
