# Runs what `vagrant up` does before it needs a hypervisor: the triggers, and for libvirt the installation of the box.
require "vagrant"

provider = ARGV.fetch(0).to_sym
RbConfig::CONFIG["host_cpu"] = ARGV.fetch(1)
env = Vagrant::Environment.new
if provider == :virtualbox
  config = env.vagrantfile.machine_config(:cp1, provider, env.boxes, nil, false)[:config]
  puts config.vm.box_url
  exit
end
machine = env.machine(:cp1, provider)
machine.provider.define_singleton_method(:action) { |_| Vagrant::Action::Builder.build(Vagrant::Action::Builtin::HandleBox) }
machine.action(:up)
puts machine.box.directory
