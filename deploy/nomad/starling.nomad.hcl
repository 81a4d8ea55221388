# Runs an agent on each client: nomad job run -var seed=10.0.1.70 starling.nomad.hcl
# docs/reference/nomad.md says what the clients need.

variable "seed" {
  description = "Any hosts of the cluster, with commas between them."
  type        = string
}

variable "image" {
  type    = string
  default = "starling"
}

job "starling" {
  datacenters = ["*"]
  type        = "system"
  # Starts before jobs that need an address.
  priority = 90

  # One host after another. The routes stay, so no packet is lost.
  update {
    max_parallel = 1
    stagger      = "30s"
  }

  group "agent" {
    network {
      mode = "host"

      port "peers" {
        static = 7871
      }
    }

    # An agent that cannot start yet is tried again until it can.
    restart {
      attempts = 3
      interval = "5m"
      delay    = "5s"
      mode     = "delay"
    }

    # The group has no `service` block, because Nomad kills a task whose service it cannot register while the servers
    # are down.

    task "starling" {
      driver = "docker"

      env {
        STARLING_SEED = var.seed
      }

      # Further settings come from a Nomad variable, so that the job does not show the cluster key.
      template {
        destination = "secrets/starling.env"
        env         = true
        # A change would otherwise restart all agents at once.
        change_mode = "noop"
        data        = <<-END
          {{ if nomadVarExists "nomad/jobs/starling" }}{{ with nomadVar "nomad/jobs/starling" }}{{ range .Tuples }}
          {{ .K }}={{ .V | toJSON }}
          {{ end }}{{ end }}{{ end }}
        END
      }

      config {
        image           = var.image
        network_mode    = "host"
        # Recent clients need `allowed_modes` in their configuration to allow this.
        pid_mode        = "host"
        cap_drop        = ["ALL"]
        cap_add         = ["NET_ADMIN", "NET_RAW", "SYS_PTRACE"]
        security_opt    = ["no-new-privileges:true"]
        readonly_rootfs = true

        mount {
          type   = "volume"
          source = "starling"
          target = "/var/lib/starling"
        }

        mount {
          type   = "bind"
          source = "/run/starling"
          target = "/run/starling"
        }

        mount {
          type     = "bind"
          source   = "/run/netns"
          target   = "/run/netns"
          readonly = true

          bind_options {
            propagation = "rslave"
          }
        }

        mount {
          type   = "bind"
          source = "/run/docker/plugins"
          target = "/run/docker/plugins"
        }
      }

      resources {
        cpu    = 100
        memory = 256
        # Enough for thousands of nodes.
        memory_max = 512
      }
    }
  }
}
