<?php
// Sends a message through Symfony Messenger's transport, and receives it as a worker does.
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';

use Symfony\Component\Messenger\Bridge\Redis\Transport\Connection;

$connection = Connection::fromDsn(getenv('REDIS_URL') . '/messages', ['delete_after_ack' => true]);
$connection->add('hello', []);
echo "sent\n";
var_dump($connection->get());
