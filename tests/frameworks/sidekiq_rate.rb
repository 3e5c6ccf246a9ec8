# Sidekiq: enqueues empty jobs one by one, works them off in threads, and prints the seconds of each.
#
# Arguments: the RESP port, the database, and the numbers of jobs and workers. Sidekiq's own process loads this file as well.

require "sidekiq"

ENV.update("RATE_PORT" => ARGV[0], "RATE_DB" => ARGV[1], "RATE_JOBS" => ARGV[2]) unless Sidekiq.server?
JOBS = Integer(ENV.fetch("RATE_JOBS"))
Sidekiq.redis = { url: "redis://127.0.0.1:#{ENV.fetch('RATE_PORT')}/#{ENV.fetch('RATE_DB')}" }
Sidekiq.logger.level = Logger::ERROR

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

class Empty
  include Sidekiq::Job
  LOCK = Mutex.new
  TIMES = []

  # The last one prints the time since the first, and ends the process.
  def perform(_number)
    return unless LOCK.synchronize { (TIMES << now).size == JOBS }

    $stdout.syswrite("#{TIMES.last - TIMES.first}\n")
    exit!(0)
  end
end

unless Sidekiq.server?
  began = now
  JOBS.times { |number| Empty.perform_async(number) }
  enqueuing = now - began
  working = IO.popen(["sidekiq", "-r", File.expand_path(__FILE__), "-c", ARGV[3]], &:readlines).last
  puts "#{enqueuing} #{Float(working)}"
end
