# frozen_string_literal: true

# Virtual machines for a cluster. Their names, addresses and sizes come from an inventory:
#
#   vagrant up && kbootstrap up -i inventories/vagrant.yml
#
# KBOOTSTRAP_TOPOLOGY   single (default: one control plane, one worker), ha (three and two, a virtual IP),
#                       load-balancers (three and two, behind two load balancers)
# KBOOTSTRAP_INVENTORY  the path of an inventory to use instead
# KBOOTSTRAP_BOX        the name or URL of a box; KBOOTSTRAP_BOX_VERSION: its version
#                       default: Debian 12 for libvirt, Ubuntu 22.04 for VirtualBox, from the distributions' servers
# KBOOTSTRAP_MEMORY, KBOOTSTRAP_CPUS   defaults for hosts that do not set them in `vars`

require "fileutils"
require "yaml"

INVENTORIES = {
  "single" => "inventories/vagrant.yml",
  "ha" => "inventories/vagrant-ha.yml",
  "load-balancers" => "inventories/vagrant-load-balancers.yml",
}.freeze
SSH_CONFIG = File.join(__dir__, ".vagrant", "ssh-config")
KNOWN_HOSTS = File.join(__dir__, ".vagrant", "known_hosts")
LIBVIRT_BOX = File.join(__dir__, ".vagrant", "debian-12.box")
VIRTUALBOX_BOX = "https://cloud-images.ubuntu.com/releases/22.04/release/ubuntu-22.04-server-cloudimg-amd64-vagrant.box"

def inventory_path
  return ENV["KBOOTSTRAP_INVENTORY"] if ENV["KBOOTSTRAP_INVENTORY"]

  topology = ENV.fetch("KBOOTSTRAP_TOPOLOGY", "single")
  found = INVENTORIES.fetch(topology) do
    abort "KBOOTSTRAP_TOPOLOGY is #{topology}; expected one of #{INVENTORIES.keys.join(', ')}"
  end
  File.join(__dir__, found)
end

# Merge a host's vars as kbootstrap does: `all` first, then its other groups, then its own.
def vars_of(name, host, groups)
  all_hosts, others = groups.partition { |group, _| group == "all" } # each in the inventory's order
  matching = (all_hosts + others).select { |group, entry| group == "all" || entry.fetch("hosts", []).any? { |p| File.fnmatch(p, name) } }
  matching.map { |_, entry| entry["vars"] || {} }.push(host["vars"] || {}).reduce({}, :merge)
end

# Write the SSH configuration for `kbootstrap`, with the ports and keys that the provider chose. Machines start in
# parallel: the lock ensures that the last writer sees all of them, and the rename that no reader sees a partial file.
def write_ssh_config(machines)
  File.open("#{SSH_CONFIG}.lock", File::RDWR | File::CREAT) do |lock|
    lock.flock(File::LOCK_EX)
    File.write("#{SSH_CONFIG}.new", ssh_config(machines))
    File.rename("#{SSH_CONFIG}.new", SSH_CONFIG)
  end
end

def ssh_config(machines)
  hosts = machines.select(&:ssh_info).map do |machine|
    info = machine.ssh_info
    keys = info[:private_key_path].map { |path| "  IdentityFile \"#{path}\"\n" }.join
    "Host #{machine.name}\n  HostName #{info[:host]}\n  Port #{info[:port]}\n  User #{info[:username]}\n#{keys}"
  end
  "#{hosts.join("\n")}\n"
end

# Take the boxes from the distributions, since HCP Vagrant's catalog closes at the end of 2026. They keep the catalog's
# names, so a box that is installed already is used.
def use_default_boxes(config)
  config.vm.provider("libvirt") { |_, override| override.vm.box_url = "file://#{LIBVIRT_BOX}" }
  config.vm.provider "virtualbox" do |_, override|
    override.vm.box = "ubuntu/jammy64"
    override.vm.box_url = VIRTUALBOX_BOX
  end
  config.trigger.before :up do |trigger|
    trigger.name = "prepare the box"
    trigger.ruby { |_env, machine| prepare_box(machine) unless machine.id || machine.box }
  end
end

def prepare_box(machine)
  provider, cpu = machine.provider_name, RbConfig::CONFIG["host_cpu"]
  if !%i[libvirt virtualbox].include?(provider) || cpu.start_with?("arm", "aarch")
    raise box_error("There is no default box for #{provider} on #{cpu}: set KBOOTSTRAP_BOX")
  end
  return unless provider == :libvirt

  FileUtils.mkdir_p(File.dirname(LIBVIRT_BOX))
  File.open("#{LIBVIRT_BOX}.lock", File::RDWR | File::CREAT) do |lock|
    lock.flock(File::LOCK_EX)
    key = Vagrant.source_root.join("keys", "vagrant.pub").to_s
    next if File.exist?(LIBVIRT_BOX) || system(File.join(__dir__, "scripts", "vagrant-box"), LIBVIRT_BOX, key)

    raise box_error("scripts/vagrant-box failed: fix the cause, or set KBOOTSTRAP_BOX")
  end
end

# Vagrant reports any other kind of error in a trigger as a bug of its own.
def box_error(message)
  Class.new(Vagrant::Errors::VagrantError) { error_message("#{message} (docs/how-to/lab.md)") }
end

inventory = YAML.safe_load(File.read(inventory_path), aliases: true)
groups = inventory["groups"] || {}

Vagrant.configure("2") do |config|
  config.vm.box = ENV.fetch("KBOOTSTRAP_BOX", "debian/bookworm64")
  config.vm.box_version = ENV["KBOOTSTRAP_BOX_VERSION"] if ENV["KBOOTSTRAP_BOX_VERSION"]
  config.vm.box_check_update = false
  use_default_boxes(config) unless ENV["KBOOTSTRAP_BOX"] || ENV["KBOOTSTRAP_BOX_VERSION"]
  config.vm.synced_folder ".", "/vagrant", disabled: true

  inventory["hosts"].each do |name, host|
    vars = vars_of(name, host, groups)
    memory = Integer(vars["memory"] || ENV.fetch("KBOOTSTRAP_MEMORY", 2048))
    cpus = Integer(vars["cpus"] || ENV.fetch("KBOOTSTRAP_CPUS", 2))

    config.vm.define name do |machine|
      machine.vm.hostname = name
      machine.vm.network "private_network", ip: host["address"]
      machine.vm.provider "libvirt" do |libvirt|
        libvirt.memory = memory
        libvirt.cpus = cpus
      end
      machine.vm.provider "virtualbox" do |virtualbox|
        virtualbox.memory = memory
        virtualbox.cpus = cpus
        # Promiscuous mode lets a host receive traffic for a VIP that VirtualBox did not assign to it.
        virtualbox.customize ["modifyvm", :id, "--nicpromisc2", "allow-vms"]
      end
    end
  end

  config.trigger.after :up, :reload, :resume do |trigger|
    trigger.name = "ssh-config for kbootstrap"
    trigger.ruby do |env, _machine|
      machines = env.active_machines.map { |name, provider| env.machine(name, provider) }
      write_ssh_config(machines)
    end
  end

  config.trigger.after :destroy do |trigger|
    trigger.name = "remove the host keys of destroyed machines"
    trigger.ruby { |_env, _machine| File.delete(KNOWN_HOSTS) if File.exist?(KNOWN_HOSTS) }
  end
end
